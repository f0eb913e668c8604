"""Connections of a node whose event loop the test turns: what a socket pair can show."""

import errno
import gc
import os
import random
import socket
from contextlib import suppress

import pytest

from node.app.node import Node
from node.client.client import Client
from node.config.config import Config
from node.config.special_kinds import BufferLimit
from node.config.table import CLIENT_OUTPUT_BUFFER_LIMIT
from node.resp.encode import command
from propagated import on_propagated

READ_BYTES = PACED_BYTES = 65536  # as in connections.pyx


@pytest.fixture
def node():
    node = Node(Config())
    yield node
    for client in node.clients:
        client.close()


@pytest.fixture
def pair():
    ours, theirs = socket.socketpair()
    ours.setblocking(False)
    theirs.settimeout(5)
    yield ours, theirs
    theirs.close()
    ours.close()


def _connect(node: Node, ours: socket.socket) -> Client:
    return node.admission.connect(os.dup(ours.fileno()), None, b"127.0.0.1:1", b"127.0.0.1:2")


def _arrived(theirs: socket.socket) -> bytes:
    """All that can be read without waiting."""
    data = b""
    theirs.setblocking(False)
    with suppress(BlockingIOError):
        while chunk := theirs.recv(1 << 20):
            data += chunk
    theirs.settimeout(5)
    return data


def _send(node: Node, theirs: socket.socket, data: bytes) -> None:
    """Sends in pieces, and lets the node serve each."""
    for start in range(0, len(data), 100_000):
        theirs.sendall(data[start : start + 100_000])
        while node.loop.run_turns():
            pass


def _count_clients() -> int:
    return sum(type(thing) is Client for thing in gc.get_objects())


def test_a_closed_connection_is_freed_by_its_reference_count(node, pair):
    """Old cycles are never collected: see node.base.garbage_collection."""
    gc.collect()
    before = _count_clients()
    gc.disable()
    try:
        client = _connect(node, pair[0])
        _send(node, pair[1], b"SET k v\r\nCLIENT PAUSE 1 WRITE\r\n")
        assert _count_clients() == before + 1
        client.close()
        del client
        node.loop.run_turns()
        assert _count_clients() == before
    finally:
        gc.enable()


def test_what_is_done_to_a_closed_client_has_no_effect(node, pair):
    client = _connect(node, pair[0])
    client.close()
    client.send(b"x")
    client.resume()
    client.close_after_reply()
    node.loop.end_turn()
    assert _arrived(pair[1]) == b""
    assert client.fd == -1
    assert client.id not in node.clients.by_id


def test_a_blocked_client_continues_after_the_command_that_freed_it(node, pair):
    """Its waiting requests are not run inside the other's command, but before replies leave."""
    client = _connect(node, pair[0])
    node.clients.pause("test", node.clock.now_ms + 60_000, all_commands=False)
    _send(node, pair[1], b"SET k v\r\nGET k\r\n")
    assert client.blocked is not None
    node.clients.unpause("test")
    assert node.databases[0].count == 0
    node.loop.end_turn()
    assert pair[1].recv(100) == b"+OK\r\n$1\r\nv\r\n"


def test_many_short_requests_are_read_in_small_portions(node, pair):
    """A chunk that ends within a request is no sign of a long one."""
    client = _connect(node, pair[0])
    request = b"*1\r\n$4\r\nPING\r\n"
    pair[1].setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 8 * READ_BYTES)
    pair[1].setblocking(False)
    assert pair[1].send(request * (3 * READ_BYTES // len(request))) > 2 * READ_BYTES
    for portion in (1, 2):
        node.loop.serve_input_of(client)
        assert node.stats.commands_processed == portion * READ_BYTES // len(request)


@pytest.mark.parametrize("size", [READ_BYTES, 5_000_000])
def test_a_large_argument_is_received_in_full_and_so_is_what_follows(node, pair, size):
    client = _connect(node, pair[0])
    large = random.Random(size).randbytes(size)
    _send(node, pair[1], command([b"SET", b"k", large, b"NX"]) + command([b"PING"]))
    assert _arrived(pair[1]) == b"+OK\r\n+PONG\r\n"
    assert client.peek(b"k") == large
    assert client.pending_bytes() == 0


def test_replies_of_a_turn_leave_at_its_end_though_the_socket_is_writable_before(node, pair):
    """With appendfsync always, no reply may leave before its change is on disk."""
    ours, theirs = pair
    client = _connect(node, ours)
    ours.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 20_000)
    client.send(b"x" * 60_000)
    node.loop.end_turn()
    assert client.output_bytes(), "the client waits for a writable socket"
    first, early = _arrived(theirs), []
    on_propagated(node, lambda _db, _argv: early.append(_arrived(theirs)))
    _send(node, theirs, b"SET k v\r\n")
    assert early == [b""]
    assert first + _arrived(theirs) == b"x" * 60_000 + b"+OK\r\n"


@pytest.mark.parametrize("argv", [[b"GET", b"k"], [b"GETRANGE", b"k", b"0", b"-1"]])
def test_a_client_that_reads_nothing_is_closed_before_its_replies_fill_the_memory(node, pair, argv):
    """The replies to GET reference the value, and those to GETRANGE copy it."""
    limits = node.config[CLIENT_OUTPUT_BUFFER_LIMIT]
    node.config.store(CLIENT_OUTPUT_BUFFER_LIMIT, limits._replace(normal=BufferLimit(3_000_000, 0, 0)))
    client = _connect(node, pair[0])
    _send(node, pair[1], command([b"SET", b"k", b"x" * 1_000_000]))
    before = node.stats.commands_processed
    _send(node, pair[1], command(argv) * 1000)
    assert not client.is_connected
    assert node.stats.output_buffer_disconnections == 1
    assert node.stats.commands_processed - before < 100


def test_a_paced_reply_leaves_one_part_a_turn(node, pair):
    client = _connect(node, pair[0])
    chunks = [letter * 50_000 for letter in (b"a", b"b", b"c")]
    client.answer_paced(chunks)
    node.loop.end_turn()
    parts = [_arrived(pair[1])]

    class Reader:
        """The other end, which the loop lets read once a turn."""

        def readable(self) -> None:
            parts.append(_arrived(pair[1]))

    node.loop.add(pair[1].fileno(), Reader())
    while node.loop.run_turns():
        pass
    assert b"".join(parts) == b"".join(chunks)
    assert max(map(len, parts)) <= PACED_BYTES


@pytest.mark.parametrize("step", ["recv", "send"])
def test_any_error_of_the_socket_closes_the_connection(node, pair, step):
    def unreachable(*_arguments):
        raise OSError(errno.EHOSTUNREACH, "No route to host")

    with type("Broken", (socket.socket,), {step: unreachable})(fileno=pair[0].detach()) as broken:
        node.admission.connect(broken.fileno(), broken, b"127.0.0.1:1", b"127.0.0.1:2")
        _send(node, pair[1], b"PING\r\n")
        assert not node.clients.by_id
