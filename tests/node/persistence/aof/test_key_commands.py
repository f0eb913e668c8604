"""Keys of every type as commands: what they recreate, and how long a step is."""

import json
import random
from itertools import chain
from typing import Any

import pytest

from encoded_keys import command_steps
from node.app.node import Node
from node.config.config import Config
from node.config.table import ENABLE_DEBUG_COMMAND, SAVE
from node.dataset.downgrade import known_to_older
from node.engine.keyspace.snapshot import KeySnapshot
from node.formats.rdb.primitives import RdbDialect
from node.persistence.aof.key_commands import CommandEncoder
from node.resp.request import RequestParser

LATER_MS = 9_999_999_999_000
LONG = random.Random(1).randbytes(400_000)
KINDS = [
    "string", "hash", "list", "set", "ints", "zset", "array", "stream", "holed", "json", "bloom", "series",
    "vectors", "words",
]  # fmt: skip


@pytest.fixture
def node() -> Node:
    """Unlike this folder's other nodes, it has no append-only file."""
    config = Config()
    config.store(SAVE, ())
    config.store(ENABLE_DEBUG_COMMAND, "yes")
    node = Node(config)
    node.clock.is_stopped = True
    return node


def make_stream(client: Any, key: str, texts: list[bytes]) -> list[bytes]:
    """Returns the IDs of its entries, which are all pending."""
    client.call("XADD", key, "1-1", *chain(*enumerate(texts)))
    client.call("XCFGSET", key, "IDMP-MAXSIZE", 50)
    ids = [client.call("XADD", key, "IDMP", at % 2, at, "*", "f", text) for at, text in enumerate(texts)]
    for group in ("g", "h"):
        client.call("XGROUP", "CREATE", key, group, 0)
        client.call("XGROUP", "CREATECONSUMER", key, group, "idle")
        client.call("XREADGROUP", "GROUP", group, "c", "STREAMS", key, ">")
    client.call("XNACK", key, "g", "FAIL", "IDS", 2, ids[2], ids[0])
    return ids


def make_every_type(client: Any, prefix: str, texts: list[bytes]) -> None:
    def call(name: str, kind: str, *args: object) -> None:
        client.call(name, prefix + kind, *args)

    pairs = [*chain(*enumerate(texts))]
    call("SET", "string", b"".join(texts))
    call("HSET", "hash", *pairs)
    call("RPUSH", "list", *texts)
    call("SADD", "set", *texts)
    call("SADD", "ints", *range(len(texts)))
    call("ZADD", "zset", "-inf", "least", *pairs)
    call("ARMSET", "array", 2**63, "far", *pairs)
    call("ARSEEK", "array", 7)
    make_stream(client, prefix + "stream", texts)
    call("XDEL", "holed", make_stream(client, prefix + "holed", texts)[-1])
    call("JSON.SET", "json", "$", json.dumps([text.hex() for text in texts]))
    call("BF.RESERVE", "bloom", 0.01, 1000 * len(texts))
    call("BF.MADD", "bloom", *texts)
    for at in range(len(texts)):
        call("TS.ADD", "series", at + 1, at / 7)
        call("VADD", "vectors", "VALUES", 2, at, 1, at, "EF", 10)
        call("FT.SUGADD", "words", f"word {at}", 1)
        if at % 3:
            call("HPEXPIREAT", "hash", LATER_MS + at % 5, "FIELDS", 1, at)
    for kind in KINDS:
        call("PEXPIREAT", kind, LATER_MS)


def many_texts() -> list[bytes]:
    return [LONG, *(b"%d" % at if at % 2 else b"text %d" % at for at in range(400)), LONG[1:], b""]


def described(client: Any) -> dict[bytes, list[Any]]:
    found = {}
    for key in client.call("KEYS", "*"):
        kind, facts = client.call("TYPE", key), [client.call("DEBUG", "DIGEST-VALUE", key)]
        if kind == b"hash":
            count = client.call("HLEN", key)
            facts += client.call("HPEXPIRETIME", key, "FIELDS", count, *range(count))
        elif kind == b"stream":
            stream = client.server_side.peek(key)
            facts += [stream.last_id, stream.entries_added, stream.max_deleted_id]
            facts += [each._replace(consumers=list(each.consumers)) for each in stream.groups.values()]
            facts += [stream.producers and (stream.producers.most, stream.producers.sent)]
        elif kind == b"array":
            facts += [client.call("ARNEXT", key)]
        elif kind not in (b"list", b"set"):
            facts += [client.call("DUMP", key)]
        found[key] = [*facts, client.call("PEXPIRETIME", key)]
    return found


def replayed(client: Any, data: bytes) -> dict[bytes, list[Any]]:
    client.call("FLUSHALL")
    parser = RequestParser()
    for args in parser.feed(data):
        client.call(*args)
    assert (parser.error, parser.pending_bytes()) == (None, 0)
    return described(client)


def test_every_type_is_recreated_in_short_steps(client: Any) -> None:
    make_every_type(client, "small ", [b"a", b"12", b""])
    make_every_type(client, "big ", many_texts())
    client.call("XGROUP", "CREATE", "never filled", "g", "$", "MKSTREAM")
    client.call("XADD", "emptied", "MAXLEN", 0, "5-5", "f", "v")
    client.call("XADD", "full", f"{2**64 - 1}-{2**64 - 1}", "f", "v")
    client.call("RPUSH", "of medium strings", *[LONG[:20_000]] * 70)
    before = described(client)
    steps = list(command_steps(client.node.databases))
    assert max(map(len, steps)) < 200_000
    assert replayed(client, b"".join(steps)) == before


@pytest.mark.parametrize("removal", [("XTRIM", "MAXLEN", 1951), ("XDEL", "150")])
@pytest.mark.parametrize("run", [1, 100], ids=["in a node", "between nodes"])
def test_a_stream_with_mixed_names_does_not_grow(client: Any, removal: tuple[Any, ...], run: int) -> None:
    client.call("CONFIG", "SET", "stream-node-max-bytes", 0)
    for at in range(2000):
        client.call("XADD", "s", at + 1, "short" if at // run % 2 else "long" * 20, "v")
    client.call(removal[0], "s", *removal[1:])
    before, size = described(client), client.call("MEMORY", "USAGE", "s", "SAMPLES", 0)
    assert replayed(client, b"".join(command_steps(client.node.databases))) == before
    assert client.call("MEMORY", "USAGE", "s", "SAMPLES", 0) <= size


def test_a_stream_that_has_lost_whole_nodes_does_not_grow(client: Any) -> None:
    for run in range(20):
        for _ in range(20):
            client.call("XADD", "s", "*", "short" if run % 2 else "long" * 20, "v")
        client.call("XADD", "s", "*", "f", bytes(5000))
    client.call("XDEL", "s", *(id for id, pair in client.call("XRANGE", "s", "-", "+") if pair[0] == b"f"))
    before, size = described(client), client.call("MEMORY", "USAGE", "s", "SAMPLES", 0)
    assert replayed(client, b"".join(command_steps(client.node.databases))) == before
    assert client.call("MEMORY", "USAGE", "s", "SAMPLES", 0) <= size


@pytest.mark.parametrize(("names", "trim"), [("aa", "="), ("ab", "~")])
def test_a_stream_that_cannot_grow_is_written_by_entry(client: Any, names: str, trim: str) -> None:
    for at in range(500):
        client.call("XADD", "s", "MAXLEN", trim, 250, "*", names[at % 2], "v")
    requests = RequestParser().feed(b"".join(command_steps(client.node.databases)))
    assert {each[0] for each in requests} == {b"SELECT", b"XADD", b"XSETID"}


def test_a_payload_is_that_of_dump(client: Any) -> None:
    """Also one that is measured first."""
    for key, count in (("short", 3), ("long", 3000)):
        for at in range(count):
            client.call("FT.SUGADD", key, f"word {at}", 1)
    requests = RequestParser().feed(b"".join(command_steps(client.node.databases)))
    expected = [[b"RESTORE", key, b"0", client.call("DUMP", key)] for key in (b"long", b"short")]
    assert sorted(requests[1:]) == expected


@pytest.mark.parametrize("kind", KINDS)
def test_other_keys_may_be_written_while_a_value_is_half_written(client: Any, kind: str) -> None:
    client.call("CONFIG", "SET", "list-compress-depth", 1)
    texts = [b"first", b"ab" * 100_000, *(b"%100d" % at for at in range(300)), LONG[:140_000]]
    make_every_type(client, "", texts)
    client.call("DEL", *{*KINDS} - {kind})
    client.call("COPY", kind, "{b}first")  # the lowest slot of these
    client.call("RENAME", kind, "{a}0")
    for number in range(1, 6):
        client.call("COPY", "{a}0", f"{{a}}{number}")
    before = described(client)
    keys = KeySnapshot(client.node.databases, CommandEncoder(RdbDialect.REDIS))
    for number in range(6):
        keys.step(0, 1)
        client.call("PERSIST", f"{{a}}{number}")
    while keys.goes_on:
        keys.step(1, 1 << 30)
    assert keys.is_exact
    assert replayed(client, keys.take()[0]) == before


@pytest.mark.parametrize("dialect", [RdbDialect.VALKEY, RdbDialect.REDIS_7, RdbDialect.APART])
def test_an_older_server_gets_streams_as_its_replication_stream_would_have_them(
    client: Any, dialect: RdbDialect
) -> None:
    make_stream(client, "stream", [b"a", b"b", b"c"])
    client.call("XDEL", "holed", make_stream(client, "holed", [b"a", b"b", b"c"])[1])
    newest, older = (
        RequestParser().feed(b"".join(command_steps(client.node.databases, each)))
        for each in (RdbDialect.REDIS, dialect)
    )
    assert {b"XNACK", b"XIDMPRECORD", b"RESTORE"} <= {args[0] for args in newest}
    translated = filter(None, map(known_to_older, newest))
    assert [*map(sorted, older)] == [*map(sorted, translated)]  # options come in another order


def test_the_earliest_field_expiry_comes_first(client: Any) -> None:
    """Each earlier time that followed would take memory in the reader's index."""
    for field in (2, 0, 1):
        client.call("HSETEX", "hash", "PXAT", LATER_MS + field, "FIELDS", 1, field, "v")
    requests = RequestParser().feed(b"".join(command_steps(client.node.databases)))
    assert [each[-1] for each in requests if each[0] == b"HPEXPIREAT"] == [b"0", b"1", b"2"]
