"""Clients whose sockets are served by I/O threads notice nothing of it, in whatever state they are."""

from __future__ import annotations

import hiredis
import pytest

from waiting import wait_until

SANITIZED = pytest.param("sanitized_starter", marks=pytest.mark.slow)


@pytest.fixture(scope="module", params=["module_starter", SANITIZED])
def shared(request, threaded):
    return request.getfixturevalue(request.param).start_ready(*threaded)


@pytest.fixture
def node(shared):
    yield shared
    shared.connect().call("FLUSHALL")
    assert "Traceback" not in shared.logged()


def reported(client, section, field):
    lines = client.call("INFO", section).decode().splitlines()
    return int(dict(line.split(":", 1) for line in lines if ":" in line)[field])


def in_thread(node):
    """A client whose socket a thread has."""
    client = node.connect()
    client.call("PING")
    before = reported(client, "stats", "io_threaded_reads_processed")
    wait_until(lambda: reported(client, "stats", "io_threaded_reads_processed") > before)
    return client


def pack(*requests):
    return b"".join(map(hiredis.pack_command, requests))


def test_info_reports_their_work(node):
    client = in_thread(node)
    assert reported(client, "server", "io_threads_active") == 1
    assert reported(client, "stats", "io_threaded_writes_processed") > 0


@pytest.mark.usefixtures("threaded")
def test_a_single_client_is_served_without_them(shoal_node):
    client = shoal_node("--io-threads", "2").connect()
    for _ in range(100):
        client.call("PING")
    assert reported(client, "server", "io_threads_active") == 0
    assert reported(client, "stats", "io_threaded_reads_processed") == 0
    client.call("CONFIG", "SET", "events-per-io-thread", 0)
    wait_until(lambda: reported(client, "stats", "io_threaded_reads_processed") > 0)


def test_requests_that_are_left_for_the_next_turn_are_served(node):
    """After a long transaction and a slow kind of request, the turn ends. No more input follows."""
    client = in_thread(node)
    client.send(pack(("MULTI",), *[("SET", "k", b"x" * 3000)] * 100, ("EXEC",), ("LASTSAVE",), ("PING",)))
    assert [client.reply() for _ in range(104)][-1] == b"PONG"


def test_requests_in_pieces_and_long_ones(node):
    client = in_thread(node)
    for byte in pack(("SET", "k", "value")):
        client.send(bytes([byte]))
    assert client.reply() == b"OK"
    long = b"x" * 3_000_000
    assert client.call("SET", "long", long) == b"OK"
    assert client.call("GET", "k") == b"value"
    assert client.call("GET", "long") == long
    client.send(pack(*[("INCR", "n")] * 5000))
    assert [client.reply() for _ in range(5000)] == list(range(1, 5001))


def test_a_client_that_reads_late_gets_all_in_order(node):
    client = in_thread(node)
    client.call("SET", "k", b"v" * 50_000)
    client.send(
        pack(*[request for number in range(400) for request in (("GET", "k"), ("ECHO", str(number)))])
    )
    other = in_thread(node)
    wait_until(lambda: reported(other, "stats", "total_commands_processed") > 0)
    for number in range(400):
        assert len(client.reply()) == 50_000
        assert client.reply() == b"%d" % number


def test_states_in_which_the_event_loop_takes_over(node):
    """Each begins and ends with a client that a thread serves."""
    client, other = in_thread(node), in_thread(node)
    client.send(pack(("BLPOP", "l", 0), ("PING",)))
    wait_until(lambda: reported(other, "clients", "blocked_clients") == 1)
    assert other.call("RPUSH", "l", "a") == 1
    assert [client.reply(), client.reply()] == [[b"l", b"a"], b"PONG"]

    client.call("SUBSCRIBE", "channel")
    assert other.call("PUBLISH", "channel", "message") == 1
    assert client.reply() == [b"message", b"channel", b"message"]
    client.call("UNSUBSCRIBE")

    client.call("MULTI")
    client.call("SET", "k", "1")
    assert other.call("GET", "k") is None
    assert client.call("EXEC") == [b"OK"]
    assert other.call("GET", "k") == b"1"

    client.call("HELLO", "3")
    client.call("CLIENT", "TRACKING", "ON")
    client.call("GET", "k")
    other.call("SET", "k", "2")
    assert client.reply() == [b"invalidate", [b"k"]]
    client.call("CLIENT", "TRACKING", "OFF")
    assert client.call("GET", "k") == b"2"


def test_connections_end_from_either_side(node):
    client = in_thread(node)
    connected = reported(client, "clients", "connected_clients")
    for _ in range(300):  # descriptors are used again and again
        short = node.connect()
        assert short.call("ECHO", "a") == b"a"
        assert short.call("ECHO", "b") == b"b"
        short.close()
    killed = in_thread(node)
    name = killed.call("CLIENT", "ID")
    assert client.call("CLIENT", "KILL", "ID", name) == 1
    assert killed.is_closed()
    quitting = in_thread(node)
    assert quitting.lines(pack(("PING",), ("QUIT",)))[-1] == b"OK"
    wait_until(lambda: reported(client, "clients", "connected_clients") == connected)


def test_a_child_saves_while_clients_continue(node):
    client = in_thread(node)
    client.send(pack(*[("SET", f"k{number}", "v" * 100) for number in range(20_000)]))
    assert {client.reply() for _ in range(20_000)} == {b"OK"}
    client.call("BGSAVE")
    while reported(client, "persistence", "rdb_bgsave_in_progress"):
        assert client.call("GET", "k7") == b"v" * 100
    assert reported(client, "persistence", "rdb_saves") >= 1


def test_other_clients_are_answered_during_a_long_script(node):
    client, other = in_thread(node), in_thread(node)
    other.call("CONFIG", "SET", "busy-reply-threshold", 50)
    client.send(pack(("EVAL", "while true do end", 0)))
    wait_until(lambda: isinstance(other.call("GET", "k"), hiredis.ReplyError))
    assert other.call("SCRIPT", "KILL") == b"OK"
    assert isinstance(client.reply(), hiredis.ReplyError)
    assert client.call("PING") == b"PONG"


def test_a_client_is_not_served_again_during_its_own_long_script(node):
    client, other = in_thread(node), in_thread(node)
    other.call("CONFIG", "SET", "busy-reply-threshold", 50)
    client.send(pack(("CONFIG", "GET", "hz"), ("EVAL", "while true do end", 0), ("INCR", "n")))
    wait_until(lambda: isinstance(other.call("GET", "k"), hiredis.ReplyError))
    client.send(pack(("ECHO", "later")))
    for _ in range(20):  # each takes a turn inside the script
        assert isinstance(other.call("GET", "k"), hiredis.ReplyError)
    assert other.call("SCRIPT", "KILL") == b"OK"
    assert client.reply()[0] == b"hz"
    assert "killed" in str(client.reply())
    assert [client.reply(), client.reply()] == [1, b"later"]


def test_the_last_replies_are_sent(shoal_node, threaded):
    node = shoal_node(*threaded)
    client = in_thread(node)
    client.send(pack(*[("INCR", "n")] * 1000, ("SHUTDOWN", "NOSAVE")))
    assert client.lines(b"")[:1000] == list(range(1, 1001))
    assert node.exit_status() == 0
