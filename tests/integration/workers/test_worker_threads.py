"""Clients that worker threads serve notice nothing of it, in whatever state they are."""

import os
import select
import signal
import socket
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import hiredis
import pytest

from node.base.processors import usable_processors
from waiting import freeze, wait_until

SANITIZED = pytest.param("sanitized_starter", marks=pytest.mark.slow)


@pytest.fixture(scope="module", params=["module_starter", SANITIZED])
def shared(request, threaded):
    return request.getfixturevalue(request.param).start_ready(*threaded)


@pytest.fixture
def node(shared):
    shared.connect().call("CONFIG", "SET", "busy-reply-threshold", 60_000)  # some tests lower it
    yield shared
    shared.connect().call("FLUSHALL")
    assert "Traceback" not in shared.logged()


def reported(client, section, field):
    lines = client.call("INFO", section).decode().splitlines()
    return int(dict(line.split(":", 1) for line in lines if ":" in line)[field])


def pack(*requests):
    return b"".join(map(hiredis.pack_command, requests))


def loaded(client, script):
    """Its first run would be left to the main thread."""
    return client.call("SCRIPT", "LOAD", script)


def has_reply(client):
    return bool(select.select([client.socket], [], [], 0)[0])


def at_once(*works):
    with ThreadPoolExecutor(len(works)) as pool:
        return [future.result() for future in [pool.submit(work) for work in works]]


def repeating(client, request, times):
    """A function that sends a request so often, in pipelines, and returns the replies."""

    def work():
        replies = []
        for _ in range(times // 50):
            client.send(pack(*[request] * 50))
            replies += [client.reply() for _ in range(50)]
        return replies

    return work


def clients_by_worker(client):
    lines = client.call("INFO", "threads").decode().splitlines()
    return [int(line.split("=")[1].split(",")[0]) for line in lines if line.startswith("io_thread_")][1:]


@pytest.mark.parametrize(
    ("options", "count"),
    [
        (("--worker-threads", "3"), 3),
        (("--worker-threads", "1", "--io-threads", "2"), 2),
        (("--worker-threads", "1"), 1),
        (("--worker-threads", "auto"), usable_processors()),
    ],
)
def test_how_many_there_are(ready_node, options, count):
    client = ready_node(*options).connect()
    assert reported(client, "server", "worker_threads") == count
    assert client.call("CONFIG", "GET", "worker-threads")[1] == options[1].encode()


def test_info_says_what_has_stopped_them(node):
    client = node.connect()
    client.call("CONFIG", "RESETSTAT")
    client.send(pack(*[("SET", f"k{number}", 1) for number in range(5000)]))
    assert {client.reply() for _ in range(5000)} == {b"OK"}
    assert len(client.call("KEYS", "*")) == 5000
    threads = client.call("INFO", "threads")
    assert b"exclusive_cmd_keys:usec=" in threads
    assert b"exclusive_cmd_set" not in threads
    assert (
        0
        < reported(client, "threads", "exclusive_usec_command")
        < reported(client, "threads", "observed_usec")
    )
    assert reported(client, "stats", "io_threaded_reads_processed") > 0
    assert b"cmdstat_set:calls=5000," in client.call("INFO", "commandstats")


@pytest.mark.cache_mode  # a durable write waits for the main thread, and so for the script
def test_a_long_script_delays_only_its_own_slots(ready_node, threaded):
    node = ready_node(*threaded, "--busy-reply-threshold", "0")
    slow, waiting, other = node.connect(), node.connect(), node.connect()
    endless = loaded(slow, "redis.call('SET', KEYS[1], 1) redis.log(3, 'begun') while true do end")
    counting = loaded(other, "return redis.call('INCR', KEYS[1])")
    slow.send(pack(("EVALSHA", endless, 1, "held")))
    node.wait_for_log("begun")
    waiting.send(pack(("GET", "held")))
    for number in range(1, 400, 2):
        assert other.call("INCR", "free") == number
        assert other.call("EVALSHA", counting, 1, "free") == number + 1
    assert not has_reply(waiting)


def test_two_endless_scripts_can_be_killed(node):
    first, second, other = node.connect(), node.connect(), node.connect()
    other.call("CONFIG", "SET", "busy-reply-threshold", 500)
    endless = loaded(other, "while true do end")
    first.send(pack(("EVALSHA", endless, 1, "a")))
    second.send(pack(("EVALSHA", endless, 1, "b")))
    wait_until(lambda: other.call("SCRIPT", "KILL") and has_reply(first) and has_reply(second))
    assert all(isinstance(client.reply(), hiredis.ReplyError) for client in (first, second))
    assert other.call("PING") == b"PONG"


@pytest.mark.parametrize("between", ["", "redis.call('DBSIZE')"], ids=["keys", "whole keyspace"])
def test_scripts_that_take_each_others_keys_are_atomic(node, between):
    """Each writes its declared key, and then the one that the other declares."""
    move = f"redis.call('DECR', KEYS[1]) {between} "
    move += "return redis.call('INCR', ARGV[1]) + redis.call('GET', KEYS[1])"
    name = loaded(node.connect(), move)
    there, back, sums = at_once(
        repeating(node.connect(), ("EVALSHA", name, 1, "a", "b"), 1000),
        repeating(node.connect(), ("EVALSHA", name, 1, "b", "a"), 1000),
        repeating(node.connect(), ("MGET", "a", "b"), 5000),
    )
    assert set(there + back) == {0}
    assert {int(a or 0) + int(b or 0) for a, b in sums} == {0}


def test_a_message_of_a_script_is_not_seen_before_its_later_writes(ready_node, threaded):
    """The script has to wait for a slot after it has published."""
    node = ready_node(*threaded)
    writer, other, subscriber, reader = (node.connect() for _ in range(4))
    busy = loaded(other, "redis.log(3, 'begun ' .. ARGV[1]) for i = 1, 10000000 do end")
    script = loaded(
        writer, "redis.call('PUBLISH', 'c', 1) redis.call('GET', 'held') redis.call('INCR', 'count')"
    )
    subscriber.call("SUBSCRIBE", "c")
    for number in range(1, 4):
        other.send(pack(("EVALSHA", busy, 1, "held", number)))
        node.wait_for_log(f"begun {number}")
        writer.send(pack(("EVALSHA", script, 0)))
        assert subscriber.reply()[0] == b"message"
        assert reader.call("GET", "count") == b"%d" % number


def test_a_blocked_move_to_a_busy_slot_is_not_overtaken(node):
    mover, pusher, other = node.connect(), node.connect(), node.connect()
    busy = loaded(other, "for i = 1, 200000 do end return redis.call('LLEN', KEYS[1])")
    for number in range(20):
        mover.send(pack(("BLMOVE", "from", "to", "LEFT", "RIGHT", 0)))
        wait_until(lambda: reported(pusher, "clients", "blocked_clients") == 1)
        other.send(pack(*[("EVALSHA", busy, 1, "to")] * 5))
        pusher.send(pack(("RPUSH", "from", number), ("LPOP", "from")))
        assert [pusher.reply(), pusher.reply(), mover.reply()] == [1, None, b"%d" % number]
        assert {other.reply() for _ in range(5)} <= {number, number + 1}


def test_busy_clients_of_one_worker_are_spread(ready_node):
    node = ready_node("--worker-threads", "2")
    clients = [node.connect() for _ in range(4)]  # they go to the workers in turn
    name = loaded(clients[-1], "for i = 1, 100000 do end")
    assert clients_by_worker(clients[-1]) == [2, 2]

    def is_spread():
        at_once(*(repeating(clients[at], ("EVALSHA", name, 0), 200) for at in (0, 2)))
        return clients_by_worker(clients[-1]) == [1, 3]

    wait_until(is_spread)


def test_clients_of_a_hot_key_join_one_worker(ready_node):
    node = ready_node("--worker-threads", "2")
    clients = [node.connect() for _ in range(2)]
    name = loaded(clients[0], "for i = 1, 100000 do end")

    def have_joined():
        at_once(*(repeating(client, ("EVALSHA", name, 1, "hot"), 200) for client in clients))
        return clients_by_worker(clients[0]) == [2, 0]

    wait_until(have_joined)


HUGE_STACKS = """
import threading

def start(thread, start=threading.Thread.start):
    threading.stack_size(0 if thread.name == "aof sync" else 1 << 60)
    start(thread)

threading.Thread.start = start
"""


def test_threads_that_the_system_refuses_are_reported_in_a_line(start_node, threaded, tmp_path):
    module, any_module = tmp_path / "huge_stacks.py", Path(__file__).parents[1] / "bugs.py"
    module.write_text(any_module.read_text() + HUGE_STACKS)
    node = start_node(*threaded, "--loadmodule", str(module))
    assert node.exit_status() == 1
    assert node.logged().endswith("Can't create 4 worker threads: the system refuses more threads\n")
    assert "Traceback" not in node.logged()
    assert "Ready to accept" not in node.logged()


def test_a_primary_slows_down_for_a_replica_that_lags(ready_node, threaded):
    primary = ready_node(*threaded, "--repl-diskless-sync-delay", "0")
    replica = ready_node("--replicaof", "127.0.0.1", str(primary.port))
    client = primary.connect()
    client.call("SET", "k", 1)
    wait_until(lambda: client.call("WAIT", 1, 100) == 1)

    def slowed_us():
        assert client.call("SET", "k", b"x" * 500_000) == b"OK"
        return reported(client, "threads", "exclusive_usec_slow_replica")

    assert not slowed_us()
    freeze(replica.process.pid)
    try:
        wait_until(slowed_us)
    finally:
        os.kill(replica.process.pid, signal.SIGCONT)
    wait_until(lambda: client.call("WAIT", 1, 100) == 1)
    wait_until(lambda: slowed_us() == slowed_us())
    assert reported(client, "stats", "sync_full") == 1


def test_requests_that_are_left_for_the_next_turn_are_served(node):
    """After a long transaction and a slow kind of request, the turn ends. No more input follows."""
    client = node.connect()
    client.send(pack(("MULTI",), *[("SET", "k", b"x" * 3000)] * 100, ("EXEC",), ("LASTSAVE",), ("PING",)))
    assert [client.reply() for _ in range(104)][-1] == b"PONG"


def test_requests_in_pieces_and_long_ones(node):
    client = node.connect()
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
    client = node.connect()
    client.call("SET", "k", b"v" * 50_000)
    client.send(
        pack(*[request for number in range(400) for request in (("GET", "k"), ("ECHO", str(number)))])
    )
    other = node.connect()
    wait_until(lambda: reported(other, "stats", "total_commands_processed") > 0)
    for number in range(400):
        assert len(client.reply()) == 50_000
        assert client.reply() == b"%d" % number


def test_clients_of_different_workers_reach_each_other(node):
    client, other = node.connect(), node.connect()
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
    client = node.connect()
    connected = reported(client, "clients", "connected_clients")
    for _ in range(300):  # descriptors are used again and again
        short = node.connect()
        assert short.call("ECHO", "a") == b"a"
        assert short.call("ECHO", "b") == b"b"
        short.close()
    killed = node.connect()
    name = killed.call("CLIENT", "ID")
    assert client.call("CLIENT", "KILL", "ID", name) == 1
    assert killed.is_closed()
    quitting = node.connect()
    assert quitting.lines(pack(("PING",), ("QUIT",)))[-1] == b"OK"
    wait_until(lambda: reported(client, "clients", "connected_clients") == connected)


def test_a_snapshot_is_saved_while_clients_continue(node):
    client = node.connect()
    client.send(pack(*[("SET", f"k{number}", "v" * 100) for number in range(20_000)]))
    assert {client.reply() for _ in range(20_000)} == {b"OK"}
    client.call("BGSAVE")
    while reported(client, "persistence", "rdb_bgsave_in_progress"):
        assert client.call("GET", "k7") == b"v" * 100
    assert reported(client, "persistence", "rdb_saves") >= 1


def test_other_clients_are_answered_during_a_long_script(node):
    client, other = node.connect(), node.connect()
    other.call("CONFIG", "SET", "busy-reply-threshold", 50)
    client.send(pack(("EVAL", "while true do end", 0)))
    wait_until(lambda: isinstance(other.call("GET", "k"), hiredis.ReplyError))
    assert other.call("SCRIPT", "KILL") == b"OK"
    assert isinstance(client.reply(), hiredis.ReplyError)
    assert client.call("PING") == b"PONG"


def test_a_client_is_not_served_again_during_its_own_long_script(node):
    client, other = node.connect(), node.connect()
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


def test_the_last_replies_are_sent(ready_node, threaded):
    node = ready_node(*threaded)
    client = node.connect()
    client.send(pack(*[("INCR", "n")] * 1000, ("SHUTDOWN", "NOSAVE")))
    assert client.lines(b"")[:1000] == list(range(1, 1001))
    assert node.exit_status() == 0


@pytest.mark.parametrize(
    "last", [("EVAL", "return redis.call('DBSIZE')", 0), ("INCR", "held")], ids=["main thread", "slot"]
)
def test_a_client_that_has_ended_its_input_is_served_however_long_it_waits(ready_node, threaded, last):
    node = ready_node(*threaded, "--busy-reply-threshold", "600000")
    slow, waiting = node.connect(), node.connect()
    script = """
        local begun = os.clock()
        redis.log(3, 'begun') while os.clock() < begun + 1 do end
        return redis.call('SET', KEYS[1], 0)
    """
    slow.send(pack(("EVALSHA", loaded(slow, script), 1, "held")))
    node.wait_for_log("begun")
    waiting.send(pack(last))
    waiting.socket.shutdown(socket.SHUT_WR)
    assert waiting.reply() == 1
    assert waiting.socket.recv(1) == b""


def test_a_compaction_rule_reaches_a_target_in_another_slot(node):
    """From single requests, transactions and scripts, while other clients change and rename the target."""
    client = node.connect()
    for key in ("source", "target"):
        client.call("TS.CREATE", key, "CHUNK_SIZE", 48)
    client.call("TS.CREATERULE", "source", "target", "AGGREGATION", "count", 3)
    script = "return redis.call('TS.ADD', KEYS[1], ARGV[1], 1)"

    def add(times, wrapped):
        adder = node.connect()
        for time in times:
            requests = wrapped(time)
            adder.send(pack(*requests))
            assert [adder.reply() for _ in requests][-1] in (time, [time])

    def disturb():
        other = node.connect()
        for time in range(200):
            other.call("TS.ADD", "target", 10_000 + time, 0)
            other.call("RENAME", "target", "moved")
            other.call("TS.RANGE", "moved", "-", "+")
            other.call("RENAME", "moved", "target")

    ways = (
        lambda time: [("TS.ADD", "source", time, 1)],
        lambda time: [("MULTI",), ("TS.ADD", "source", time, 1), ("EXEC",)],
        lambda time: [("EVAL", script, 1, "source", time)],
    )
    with ThreadPoolExecutor(4) as pool:
        running = [pool.submit(add, range(first, 603, 3), way) for first, way in enumerate(ways)]
        for each in (*running, pool.submit(disturb)):
            each.result()
    assert client.call("TS.RANGE", "target", 0, 9999) == [[time, b"3"] for time in range(0, 600, 3)]


def test_an_index_follows_writes_of_several_workers(node):
    client = node.connect()
    vector = "v VECTOR HNSW 6 TYPE INT8 DIM 4 DISTANCE_METRIC L2"
    assert client.call("FT.CREATE", "i", "SCHEMA", *f"w TEXT n NUMERIC {vector}".split()) == b"OK"

    def write(first):
        writer = node.connect()
        for round_ in range(6):
            keys = range(first, 120, 3)
            writer.send(
                pack(
                    *[
                        ("HSET", key, "w", f"kettle r{round_}", "n", key, "v", f"{key + round_:4}")
                        for key in keys
                    ]
                )
            )
            assert all(type(writer.reply()) is int for _ in keys)

    writers = [partial(write, first) for first in range(3)]
    at_once(*writers)
    count = ("FT.SEARCH", "i", "kettle @n:[0 +inf]", "LIMIT", 0, 0)
    assert at_once(repeating(node.connect(), count, 100), *writers)[0] == [[120]] * 100
    assert client.call("FT.SEARCH", "i", "r5", "LIMIT", 0, 0) == [120]
