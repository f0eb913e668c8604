"""BGREWRITEAOF and WAITAOF."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import trio

from full_syncs import finish_syncs
from node.app.node import Node
from node.app.run import load_data
from node.config import table as directives
from node.config.config import Config


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    """Its append-only file is synced after every write, by `settle` in place of the thread."""
    config = Config()
    config.store(directives.DIR, str(tmp_path))
    config.store(directives.APPENDONLY, True)
    config.store(directives.APPENDFSYNC, "always")
    node = Node(config)
    trio.run(load_data, node)
    node.loading.end()
    yield node
    node.aof.close()


def test_waitaof_waits_for_the_sync(client: Any) -> None:
    assert client.call("WAITAOF", 1, 0, 0) == [1, 0], "nothing was written yet"
    client.transport.unread = b"SET a 1\r\nWAITAOF 1 0 0\r\n"
    client.node.loop.serve_input_of(client.server_side)
    assert client.server_side.blocked is not None
    client.node.loop.end_turn()
    assert client.transport.sent == b""
    client.node.aof.settle()
    client.node.loop.end_turn()
    assert client.transport.sent == b"+OK\r\n*2\r\n:1\r\n:0\r\n"


def test_waitaof_times_out_and_reports_what_there_is(client: Any) -> None:
    node = client.node
    client.call("SET", "a", "1")
    node.aof.settle()
    node.loop.end_turn()
    client.transport.sent = b""
    others = list(node.replication.primary.replicas.on_ack)
    assert client.raw("WAITAOF", 1, 1, 100) is None
    assert client.server_side.blocked is not None
    node.timers.run_due(node.clock.steady_ms + 100)
    assert client.transport.sent == b"*2\r\n:1\r\n:0\r\n"
    assert node.replication.primary.replicas.on_ack == others


@pytest.mark.parametrize(
    ("args", "reply"),
    [
        ((2, 0, 0), "ERR value is out of range, value must between 0 and 1"),
        (("x", 0, 0), "ERR value is not an integer or out of range"),
        ((1, -1, 0), "ERR value is out of range, must be positive"),
        ((1, 0, -1), "ERR timeout is negative"),
        ((1, 0, "x"), "ERR timeout is not an integer or out of range"),
        ((1, 0, 2**63 - 1), "ERR timeout is out of range"),
    ],
)
def test_waitaof_refuses_bad_arguments(client: Any, args: tuple[Any, ...], reply: str) -> None:
    assert client.error("WAITAOF", *args) == reply


def test_waitaof_needs_an_aof_for_the_local_part(client: Any) -> None:
    assert client.call("CONFIG", "SET", "appendonly", "no") == b"OK"
    assert client.error("WAITAOF", 1, 0, 0).startswith("ERR WAITAOF cannot be used when numlocal is set")
    assert client.call("WAITAOF", 0, 0, 0) == [0, 0]


def test_a_blocked_client_is_answered_when_the_aof_is_switched_off(client: Any) -> None:
    assert client.raw("WAITAOF", 1, 1, 0) is None
    client.node.config.set_many([(b"appendonly", b"no")], is_loading=False)
    assert client.transport.sent.startswith(b"-ERR WAITAOF cannot be used when numlocal is set")


def test_waitaof_is_not_for_replicas(client: Any) -> None:
    client.node.replication.follow("127.0.0.1", 1)
    assert client.error("WAITAOF", 0, 0, 0).startswith("ERR WAITAOF cannot be used with replica instances.")


def test_waitaof_counts_replicas_by_what_they_have_on_disk(client: Any, new_client: Any) -> None:
    replica = new_client()
    replica.raw("PSYNC", "?", "-1")
    finish_syncs(client.node)
    client.call("SET", "a", "1")
    client.node.aof.settle()
    client.node.loop.end_turn()
    client.transport.sent = b""
    assert client.raw("WAITAOF", 0, 1, 0) is None
    client.node.loop.end_turn()
    assert b"GETACK" in replica.transport.sent
    offset = client.node.replication.stream.offset
    replica.raw("REPLCONF", "ACK", offset)
    assert client.transport.sent == b"", "this one has it in memory"
    replica.raw("REPLCONF", "ACK", offset, "FACK", 0)
    assert client.transport.sent == b""
    replica.raw("REPLCONF", "ACK", offset, "FACK", offset)
    assert client.transport.sent == b"*2\r\n:1\r\n:1\r\n"


def test_bgrewriteaof_inside_of_a_transaction_comes_after_it(client: Any) -> None:
    client.call("MULTI")
    client.call("BGREWRITEAOF")
    assert client.call("EXEC") == [b"Background append only file rewriting scheduled"]
