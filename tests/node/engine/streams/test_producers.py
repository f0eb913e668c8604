"""Entries that producers send again are added once: for how long that is known, and who else knows it."""

import random
from typing import Any

import pytest

from encoded_keys import value_commands
from node.engine.streams.object import Producers, Stream
from propagated import on_propagated
from seeded import slow_after


def _stream(client: Any) -> Stream:
    stream = client.server_side.peek(b"s")
    assert isinstance(stream, Stream)
    return stream


def _tracked(client: Any) -> list[int]:
    """Producers and IDs that are known, IDs there ever were, and how many came again."""
    return client.call("XINFO", "STREAM", "s")[19:27:2]


def test_an_entry_is_added_once_for_so_long(client: Any, advance: Any) -> None:
    client.call("XADD", "s", "1-1", "f", "v")
    client.call("XCFGSET", "s", "IDMP-DURATION", 10)
    first = client.call("XADD", "s", "IDMP", "p", "i", "*", "f", "v")
    advance(9_999)
    assert client.call("XADD", "s", "IDMP", "p", "i", "MAXLEN", 0, "*", "f", "other") == first
    assert client.call("XADD", "s", "IDMP", "q", "i", "*", "f", "v") != first
    assert client.call("XLEN", "s") == 3
    assert _tracked(client) == [2, 2, 2, 1]
    advance(1)
    assert _tracked(client) == [1, 1, 2, 1]
    assert client.call("XADD", "s", "IDMP", "p", "i", "*", "f", "v") != first
    assert client.call("XLEN", "s") == 4


def test_the_oldest_ids_of_a_producer_go_first(client: Any) -> None:
    client.call("CONFIG", "SET", "stream-idmp-maxsize", 3)
    ids = [client.call("XADD", "s", "IDMP", "p", number, "*", "f", "v") for number in range(4)]
    assert [client.call("XADD", "s", "IDMP", "p", number, "*", "f", "v") for number in (1, 2, 3)] == ids[1:]
    assert client.call("XADD", "s", "IDMP", "p", 0, "*", "f", "v") not in ids


def test_other_settings_make_a_stream_forget(client: Any) -> None:
    first = client.call("XADD", "s", "IDMP", "p", "i", "*", "f", "v")
    propagated: list[list[bytes]] = []
    on_propagated(client.node, lambda _db, args: propagated.append(args))
    client.call("XCFGSET", "s", "IDMP-MAXSIZE", 100)  # as it is
    assert client.call("XADD", "s", "IDMP", "p", "i", "*", "f", "v") == first
    assert propagated == []
    client.call("XCFGSET", "s", "IDMP-MAXSIZE", 99)
    assert client.call("XADD", "s", "IDMP", "p", "i", "*", "f", "v") != first


def test_producers_that_are_gone_take_no_memory(client: Any, advance: Any) -> None:
    """Each addition looks through some."""
    client.call("CONFIG", "SET", "stream-idmp-duration", 1)
    for number in range(300):
        client.call("XADD", "s", "IDMP", f"p{number}", "i", "*", "f", "v")
    advance(1000)
    for _ in range(150):
        client.call("XADD", "s", "*", "f", "v")
    assert _stream(client).producers == Producers(1, 100, 300, 0, {})


def test_fields_in_any_order_make_the_same_id(client: Any) -> None:
    pairs = ["f", "v", "g", "w" * 3000, "f", "v", "", ""]
    first = client.call("XADD", "s", "IDMPAUTO", "p", "*", *pairs)
    assert client.call("XADD", "s", "IDMPAUTO", "p", "*", *pairs[4:], *pairs[:4]) == first
    assert client.call("XADD", "s", "IDMPAUTO", "p", "*", *pairs[:4]) != first
    assert client.call("XADD", "s", "IDMPAUTO", "p", "*", "fv", "") != client.call(
        "XADD", "s", "IDMPAUTO", "p", "*", "f", "v"
    )


def test_a_redis_primary_propagates_duplicates_too(client: Any) -> None:
    """It says `*` then, and has added nothing; what it has added it propagates by its ID."""
    client.server_side.from_primary = True
    now_ms = client.node.clock.now_ms
    client.call("XADD", "s", "IDMP", "p", "i", f"{now_ms}-1", "f", "v")
    client.call("XADD", "s", "IDMP", "p", "i", "*", "f", "v")
    client.call("XADD", "s", "IDMP", "p", "unknown", "*", "f", "v")
    client.call("XADD", "none", "IDMP", "p", "i", "*", "f", "v")
    assert _stream(client).producers == Producers(100, 100, 1, 2, {b"p": [(b"i", now_ms << 64 | 1)]})
    assert client.call("EXISTS", "none") == 0


@pytest.mark.parametrize("seed", slow_after(4, range(10)))
def test_replicas_and_files_of_commands_know_as_much(
    client: Any, replica: Any, new_client: Any, advance: Any, seed: int
) -> None:
    """A dict of dicts says what is known."""
    rng = random.Random(seed)
    known: dict[str, dict[str, tuple[bytes, int]]] = {"p": {}, "q": {}}
    client.call("CONFIG", "SET", "stream-idmp-duration", 1, "stream-idmp-maxsize", 5)
    replica.call("CONFIG", "SET", "stream-idmp-duration", 1, "stream-idmp-maxsize", 5)
    for _ in range(300):
        name, given = rng.choice(["p", "q"]), str(rng.randrange(12))
        now_ms = client.node.clock.now_ms
        ids = {key: propagated for key, propagated in known[name].items() if propagated[1] > now_ms - 1000}
        id = client.call("XADD", "s", "IDMP", name, given, "*", "f", "v")
        if given in ids:
            assert ids[given][0] == id
        else:
            known[name] = dict([*ids.items(), (given, (id, now_ms))][-5:])
        advance(rng.randrange(90))
    stream, copied = _stream(client), _stream(replica)
    assert copied.entries() == stream.entries()
    assert stream.producers is not None
    assert copied.producers is not None
    assert copied.producers.sent == stream.producers.sent
    client.call("RENAME", "s", "t")
    for args in value_commands(b"s", stream):
        client.call(*args)
    again = _stream(client).producers
    assert again is not None
    assert again.sent == stream.producers.sent
    assert again[:2] == stream.producers[:2]
