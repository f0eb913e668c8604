"""Connections of a node without a reactor: what a socket pair can show."""

from __future__ import annotations

import errno
import gc
import socket

import pytest

from node.app.node import Node
from node.config.config import Config
from node.config.special import BufferLimit
from node.config.table import CLIENT_OUTPUT_BUFFER_LIMIT
from node.resp.encode import command
from node.net.connection import READ_BYTES
from node.client.session import Session


@pytest.fixture
def node():
    return Node(Config())


@pytest.fixture
def pair():
    ours, theirs = socket.socketpair()
    ours.setblocking(False)
    theirs.settimeout(5)
    yield ours, theirs
    theirs.close()
    ours.close()


def _sessions() -> int:
    return sum(type(thing) is Session for thing in gc.get_objects())


def test_a_closed_connection_is_freed_by_its_reference_count(node, pair):
    """Old cycles are never collected: see node.base.collector."""
    gc.collect()
    before = _sessions()
    gc.disable()
    try:
        connection = node.server.connect(pair[0], "127.0.0.1:1", "127.0.0.1:2")
        pair[1].send(b"SET k v\r\nCLIENT PAUSE 1 WRITE\r\n")
        connection.readable()
        node.reactor.settle()
        assert _sessions() == before + 1
        connection.fail("the test is over")
        del connection
        assert _sessions() == before
    finally:
        gc.enable()


def test_what_is_done_to_an_ended_session_has_no_effect(node, pair):
    session = node.server.connect(pair[0], "127.0.0.1:1", "127.0.0.1:2").session
    session.transport.close(after_output=False)
    session.transport.send(b"x")
    session.transport.resume()
    session.transport.close(after_output=True)
    assert session.transport.descriptor() == -1
    assert session.id not in node.clients.sessions


def test_a_blocked_session_goes_on_after_the_command_that_freed_it(node, pair):
    """Its waiting requests are not run inside the other's command, but before replies leave."""
    connection = node.server.connect(pair[0], "127.0.0.1:1", "127.0.0.1:2")
    node.clients.pause("test", node.clock.now_ms + 60_000, all_commands=False)
    pair[1].send(b"SET k v\r\nGET k\r\n")
    connection.readable()
    assert connection.session.blocked is not None
    node.clients.unpause("test")
    assert node.databases[0].count == 0
    node.reactor.settle()
    assert pair[1].recv(100) == b"+OK\r\n$1\r\nv\r\n"


def test_many_short_requests_are_read_in_small_portions(node, pair):
    """A chunk that ends within a request is no sign of a long one."""
    connection = node.server.connect(pair[0], "127.0.0.1:1", "127.0.0.1:2")
    request = b"*1\r\n$4\r\nPING\r\n"
    pair[1].setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 8 * READ_BYTES)
    pair[1].setblocking(False)
    assert pair[1].send(request * (3 * READ_BYTES // len(request))) > 2 * READ_BYTES
    for portion in (1, 2):
        connection.readable()
        assert node.stats.commands_processed == portion * READ_BYTES // len(request)


def test_replies_of_a_turn_leave_at_its_end_though_the_socket_is_writable_before(node, pair):
    """With appendfsync always no reply may leave before what it tells of is on disk."""
    ours, theirs = pair
    connection = node.server.connect(ours, "127.0.0.1:1", "127.0.0.1:2")
    theirs.send(b"PING\r\n")
    connection.readable()
    connection.writable()
    theirs.setblocking(False)
    with pytest.raises(BlockingIOError):
        theirs.recv(100)
    node.reactor.settle()
    assert theirs.recv(100) == b"+PONG\r\n"
    connection.fail("the test is over")


@pytest.mark.parametrize("name", [b"GET", b"GETRANGE"])
def test_who_reads_nothing_is_closed_before_its_replies_fill_the_memory(node, pair, name):
    """The replies to one gather in the data plane, those to the other come one by one."""
    limits = node.config[CLIENT_OUTPUT_BUFFER_LIMIT]
    node.config.store(CLIENT_OUTPUT_BUFFER_LIMIT, limits._replace(normal=BufferLimit(3_000_000, 0, 0)))
    connection = node.server.connect(pair[0], "127.0.0.1:1", "127.0.0.1:2")
    request = command([b"SET", b"k", b"x" * 1_000_000])
    for start in range(0, len(request), 100_000):
        pair[1].sendall(request[start : start + 100_000])
        while node.reactor.turn():
            pass
    words = [name, b"k"] if name == b"GET" else [name, b"k", b"0", b"-1"]
    pair[1].sendall(command(words) * 1000)
    before = node.stats.commands_processed
    while connection.fd >= 0:
        assert node.reactor.turn()
    assert node.stats.output_buffer_disconnections == 1
    assert node.stats.commands_processed - before < 100


def test_a_paced_reply_leaves_one_chunk_a_turn(node, pair):
    connection = node.server.connect(pair[0], "127.0.0.1:1", "127.0.0.1:2")
    chunks = [letter * 20_000 for letter in (b"a", b"b", b"c")]
    connection.send_paced(chunks)
    for chunk in chunks:
        assert connection.waits_for() == "rw"
        connection.writable()
        assert pair[1].recv(1 << 20) == chunk
    assert connection.waits_for() == "r"


@pytest.mark.parametrize("step", ["recv", "send"])
def test_any_error_of_the_socket_closes_the_connection(node, pair, step):
    def unreachable(*_arguments):
        raise OSError(errno.EHOSTUNREACH, "No route to host")

    with type("Broken", (socket.socket,), {step: unreachable})(fileno=pair[0].detach()) as broken:
        connection = node.server.connect(broken, "127.0.0.1:1", "127.0.0.1:2")
        pair[1].send(b"PING\r\n")
        connection.readable()
        connection.flush()
        assert not node.clients.sessions
