"""TS.READ, with and without waiting."""

from collections.abc import Callable
from typing import Any

import hiredis
import pytest

MAX = 2**63 - 1


def times(reply: list[Any]) -> list[int]:
    return [time for time, _ in reply]


def answer(client: Any) -> Any:
    """The times that a client has been sent meanwhile; None if it still waits."""
    reader = hiredis.Reader()
    reader.feed(client.transport.sent)
    client.transport.sent = b""
    reply = reader.gets()
    return None if reply is False else times(reply) if isinstance(reply, list) else str(reply)


def add(client: Any, *added: int) -> None:
    for time in added:
        client.call("TS.ADD", "k", time, time / 4, "CHUNK_SIZE", 48, "ENCODING", "UNCOMPRESSED")


@pytest.fixture
def wait(new_client: Callable[[], Any]) -> Callable[[str], Any]:
    def waiting(line: str) -> Any:
        client = new_client()
        assert client.raw("TS.READ", *line.split()) is None
        return client

    return waiting


def test_a_read_starts_at_its_timestamp(client: Any) -> None:
    assert client.call("TS.READ", "k", 0) == []
    add(client, *range(1, 10))
    expected = {
        "- MAX_COUNT 2": [1, 2], "7": [7, 8, 9], "10": [], "+": [9], "$": [],
        "3 max_count 7 block 0 7": [*range(3, 10)], "+ BLOCK 0 1": [9],
    }  # fmt: skip
    assert {line: times(client.call("TS.READ", "k", *line.split())) for line in expected} == expected
    client.call("TS.ALTER", "k", "RETENTION", 2)
    client.call("HELLO", 3)
    assert client.call("TS.READ", "k", "-") == [[7, 1.75], [8, 2], [9, 2.25]]


def test_every_reader_waits_for_its_own_count(client: Any, wait: Any) -> None:
    add(client, 10, 20)
    readers = [wait(f"k {rest}") for rest in ("$ BLOCK 0 1", "+ BLOCK 0 3", "$ BLOCK 0 3 MAX_COUNT 4")]
    add(client, 5)
    assert [*map(answer, readers)] == [None, None, None]
    add(client, 30)
    assert [*map(answer, readers)] == [[30], None, None]
    add(client, 25)
    assert [*map(answer, readers)] == [None, [20, 25, 30], None]
    client.call("TS.MADD", *[part for time in (40, 50, 60) for part in ("k", time, 1)])
    assert answer(readers[2]) == [25, 30, 40, 50]


@pytest.mark.parametrize("start", ["-", "+", "$"])
def test_a_reader_waits_for_a_key_and_for_a_bucket(client: Any, wait: Any, start: str) -> None:
    reader = wait(f"sums {start} BLOCK 0 1")
    client.call("FLUSHALL")
    add(client, 1)
    client.call("TS.CREATE", "sums")
    client.call("TS.CREATERULE", "k", "sums", "AGGREGATION", "sum", 10)
    add(client, 2)
    assert answer(reader) is None
    add(client, 10)
    assert answer(reader) == [0]


@pytest.mark.parametrize("removal", ["DEL k", "RENAME k other", "FLUSHALL", "SWAPDB 0 1"])
def test_the_removal_of_the_key_ends_the_wait(client: Any, wait: Any, removal: str) -> None:
    early = wait("k - BLOCK 0 5")
    add(client, 1)
    late = wait("k - BLOCK 0 5")
    client.call(*removal.split())
    assert (answer(early), answer(late)) == ([], [])


def test_a_timeout_returns_what_there_is(client: Any, wait: Any) -> None:
    add(client, 1)
    readers = [wait("k $ BLOCK 50 3"), wait("k - BLOCK 0 3"), wait("missing - BLOCK 50 1")]
    add(client, 2)
    client.node.clients.time_out(readers[0].server_side)
    for reader in readers[1:]:
        assert client.call("CLIENT", "UNBLOCK", reader.server_side.id) == 1
    assert [*map(answer, readers)] == [[2], [1, 2], []]
    assert [reader.call("PING") for reader in readers] == [b"PONG"] * 3


def test_a_timeout_shows_nothing_to_a_user_who_has_lost_the_key(client: Any, new_client: Any) -> None:
    add(client, 1)
    client.call("ACL", "SETUSER", "u", "on", "nopass", "+@all", "~k")
    reader = new_client()
    reader.call("AUTH", "u", "")
    assert reader.raw("TS.READ", "k", "-", "BLOCK", 0, 2) is None
    client.call("ACL", "SETUSER", "u", "resetkeys")
    client.call("CLIENT", "UNBLOCK", reader.server_side.id)
    assert answer(reader).startswith("NOPERM")


def test_nothing_follows_the_highest_time(client: Any, wait: Any) -> None:
    add(client, MAX)
    assert client.call("TS.READ", "k", "$") == []
    reader = wait("k $ BLOCK 0 1")
    add(client, 1)
    assert answer(reader) is None
    client.call("SET", "k", "text")
    assert "WRONGTYPE" in answer(reader)


def test_a_transaction_or_a_script_cannot_wait(client: Any) -> None:
    add(client, 1)
    client.call("MULTI")
    for least in (1, 2):
        client.call("TS.READ", "k", "-", "BLOCK", 0, least)
    served, refused = client.call("EXEC")
    assert times(served) == [1]
    assert "cannot wait" in str(refused)
    assert "cannot wait" in client.error("EVAL", "return redis.call('TS.READ', 'k', 2, 'BLOCK', 0, 1)", 0)


def test_bad_requests_are_refused(client: Any) -> None:
    refused = {
        "-1": "invalid timestamp", "*": "invalid timestamp", "0 BLOCK -1 1": "negative",
        "0 BLOCK 1": "syntax", "0 BLOCK 1 0": "min_count", "0 MAX_COUNT 0": "MAX_COUNT",
        "0 BLOCK 1 3 MAX_COUNT 2": "greater", "0 MAX_COUNT 1 BLOCK 0 1 EXISTS": "syntax",
    }  # fmt: skip
    for rest, message in refused.items():
        assert message in client.error("TS.READ", "k", *rest.split()), rest
