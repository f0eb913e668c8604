"""Eviction, SCAN, DBSIZE and a new connection's commands stop no other worker, and stay exact.

`make sanitize` also runs these tests under ThreadSanitizer.
"""

from concurrent.futures import ThreadPoolExecutor
from functools import partial

import hiredis
import pytest

from waiting import wait_until

MB = 1 << 20
DEBUG = ("--enable-debug-command", "local")


@pytest.fixture(scope="module")
def shared(module_starter, threaded):
    return module_starter.start_ready(*threaded, *DEBUG, "--repl-diskless-sync-delay", "0")


@pytest.fixture
def node(shared):
    pipeline(
        shared.connect(), ("CONFIG", "SET", "maxmemory", 0), ("FLUSHALL", "SYNC"), ("CONFIG", "RESETSTAT")
    )
    yield shared
    assert "Traceback" not in shared.logged()


def pipeline(client, *requests):
    client.send(b"".join(map(hiredis.pack_command, requests)))
    return [client.reply() for _ in requests]


def info(client, section):
    lines = client.call("INFO", section).decode().splitlines()
    return dict(line.split(":", 1) for line in lines if ":" in line)


def ran_alone(client):
    names = {name for name in info(client, "threads") if name.startswith("exclusive_cmd_")}
    return {name.removeprefix("exclusive_cmd_") for name in names} - {"info", "config|set"}


def at_once(*works):
    with ThreadPoolExecutor(len(works)) as pool:
        return [future.result() for future in [pool.submit(work) for work in works]]


def fill(client, prefix, count, *options):
    """Writes values of many sizes, 500 bytes on average."""
    for first in range(0, count, 100):
        writes = [
            ("SET", f"{prefix}{n}", "v" * (n * 7919 % 1000), *options) for n in range(first, first + 100)
        ]
        assert set(pipeline(client, *writes)) == {b"OK"}


def limit_memory(client, policy, room_bytes):
    limit = int(info(client, "memory")["used_memory"]) + room_bytes
    assert client.call("CONFIG", "SET", "maxmemory-policy", policy, "maxmemory", limit) == b"OK"
    return limit


@pytest.mark.cache_mode
def test_they_go_on_beside_an_endless_script(ready_node, threaded):
    """Anything that stopped the workers would wait for ever."""
    node = ready_node(
        *threaded, "--busy-reply-threshold", "0", "--maxmemory-policy", "allkeys-lru", "--maxmemory", "2mb"
    )
    slow, client = node.connect(), node.connect()
    client.call("PING")  # accepting a connection may need the main thread
    script = slow.call(
        "SCRIPT", "LOAD", "redis.call('SET', KEYS[1], 1) redis.log(3, 'begun') while true do end"
    )
    slow.send(hiredis.pack_command(("EVALSHA", script, 1, "held")))
    node.wait_for_log("begun")
    assert client.call("HELLO", 3, "AUTH", "default", "any", "SETNAME", "app")[b"proto"] == 3
    assert "NOPROTO" in str(client.call("HELLO", 4))
    for request in ("CAPA redirect", "NO-EVICT on", "NO-TOUCH off", "REPLY on", "SETINFO lib-name any"):
        assert client.call("CLIENT", *request.split()) == b"OK"
    assert pipeline(client, ("DBSIZE",), ("SET", "{a}", 1), ("DBSIZE",)) == [0, b"OK", 1]
    assert client.call("SCAN", 0, "MATCH", "{a}*") == [b"0", [b"{a}"]]
    for tag in range(80):  # none is the script's slot
        fill(client, f"{{{tag}}}", 100)
    assert 1000 < client.call("DBSIZE") < 5000
    assert client.call("SET", "{a}", bytes(MB // 2)) == b"OK"  # it needs its room beforehand
    assert client.call("QUIT") == b"OK"
    assert client.is_closed()


def test_a_client_of_a_cluster_connects_and_scans_without_a_stop(ready_node, threaded):
    client = ready_node(*threaded, "--cluster-enabled", "yes").connect()
    client.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
    assert client.call("CLUSTER", "SLOTS")[0][2][2] == client.call("CLUSTER", "MYID")
    assert client.call("CLUSTER", "SHARDS")[0][1] == [0, 16383]
    assert pipeline(client, ("READONLY",), ("READWRITE",), ("ASKING",), ("DBSIZE",)) == [b"OK"] * 3 + [0]
    wait_until(lambda: client.call("SET", "k0", 1) == b"OK")
    fill(client, "k", 100)
    scan = ("CLUSTERSCAN", client.call("CLUSTERSCAN", 0)[0], "COUNT", 1000)
    *_, reply = pipeline(client, *[("GET", "k0")] * 8, scan)
    assert (reply[0], len(reply[1])) == (b"0", 100)
    assert ran_alone(client) <= {"cluster|addslotsrange"}
    assert pipeline(client, ("MULTI",), scan, ("EXEC",))[-1] == [reply]
    script = client.call("SCRIPT", "LOAD", "return redis.call('CLUSTERSCAN', KEYS[1], 'COUNT', 1000)")
    assert client.call("EVALSHA", script, 1, scan[1]) == reply


def test_no_count_or_scan_shows_half_a_transaction(node):
    """Each writer replaces its three keys with three others, in slots that mostly have no table yet."""
    script = "redis.call('DEL', KEYS[1], KEYS[2], KEYS[3]) for i = 4, 6 do redis.call('SET', KEYS[i], 1) end"
    ways = {
        "multi": lambda old, new: [("MULTI",), ("DEL", *old), *[("SET", key, 1) for key in new], ("EXEC",)],
        "script": lambda old, new: [("EVAL", script, 6, *old, *new)],
        "rename": lambda old, new: [("RENAME", *pair) for pair in zip(old, new, strict=True)],
    }

    def keys(way, step):
        return [f"{way}:{step}:{number}" for number in range(3)]

    def write(way):
        writer = node.connect()
        for first in range(0, 600, 20):
            steps = [ways[way](keys(way, step), keys(way, step + 1)) for step in range(first, first + 20)]
            pipeline(writer, *[request for step in steps for request in step])

    def read():
        reader = node.connect()
        for _ in range(40):
            *counts, (cursor, found) = pipeline(reader, *[("DBSIZE",)] * 50, ("SCAN", 0, "COUNT", 100))
            assert (set(counts), cursor, len(found)) == ({9}, b"0", 9)

    pipeline(node.connect(), *[("SET", key, 1) for way in ways for key in keys(way, 0)])
    at_once(read, read, *[partial(write, way) for way in ways])
    assert not ran_alone(node.connect()) & {"scan", "dbsize"}


def test_a_count_includes_every_write_that_a_client_knows_of(node):
    writer, reader, subscriber = node.connect(), node.connect(), node.connect()
    subscriber.call("SUBSCRIBE", "done")
    for count in range(2, 200, 2):
        writer.call("SET", count - 1, 1)
        assert reader.call("DBSIZE") == count - 1
        requests = [("SET", count, 1), ("PUBLISH", "done", 1), *[("GET", count)] * 100]
        writer.send(b"".join(map(hiredis.pack_command, requests)))
        subscriber.reply()
        assert reader.call("DBSIZE") == count
        assert [writer.reply() for _ in requests][-1] == b"1"
    assert pipeline(writer, ("MULTI",), ("SET", "a", 1), ("DBSIZE",), ("EXEC",))[-1] == [b"OK", 199]
    script = writer.call("SCRIPT", "LOAD", "redis.call('SET', KEYS[1], 1) return redis.call('DBSIZE')")
    assert pipeline(writer, ("SET", "b", 1), ("EVALSHA", script, 1, "c")) == [b"OK", 201]


@pytest.mark.parametrize("options", ["COUNT 1", "COUNT 7", "MATCH {tag}*", "TYPE list COUNT 1000"])
def test_a_worker_scans_as_the_main_thread_does(node, options):
    """A transaction with SCAN runs in the main thread."""
    client, cursor = node.connect(), 0
    fill(client, "k", 100)
    fill(client, "{tag}", 100)
    client.call("DEL", *[f"k{number}" for number in range(50)])
    while cursor != b"0":
        request = ("SCAN", cursor, *options.split())
        reply = client.call(*request)
        assert pipeline(client, ("MULTI",), request, ("EXEC",))[-1] == [reply]
        cursor = reply[0]
    assert str(client.call("SCAN", "x")) == "ERR invalid cursor"
    assert str(client.call("SCAN", 0, "COUNT", 0)) == "ERR syntax error"


def test_a_replica_and_a_subscriber_get_every_eviction(node, ready_node):
    """The writers use the same keys, so a removal that is logged out of order would leave a difference."""
    client, subscriber = node.connect(), node.connect()
    copy = ready_node(*DEBUG, "--replicaof", "127.0.0.1", str(node.port)).connect()
    client.call("SET", "first", 1)
    wait_until(lambda: client.call("WAIT", 1, 1000) == 1)

    def write(database):
        writer = node.connect()
        writer.call("SELECT", database)
        for _ in range(2):
            fill(writer, "k", 3000, "EX", 100_000)
            writer.call("SCAN", 0, "COUNT", 500)

    client.call("CONFIG", "SET", "notify-keyspace-events", "Ee")
    subscriber.call("PSUBSCRIBE", "*")
    limit = limit_memory(client, "allkeys-lru", 4 * MB)
    for policy in ("allkeys-lru", "volatile-ttl", "allkeys-random"):
        client.call("CONFIG", "RESETSTAT")
        client.call("CONFIG", "SET", "maxmemory-policy", policy, "maxmemory", limit)
        at_once(*[partial(write, database) for database in (0, 0, 1, 2)])
        client.call("CONFIG", "SET", "maxmemory", 0)
        evicted = int(info(client, "stats")["evicted_keys"])
        assert evicted > 1000
        assert all(subscriber.reply()[2].endswith(b":evicted") for _ in range(evicted))
        assert subscriber.call("PING")[0] == b"pong"
        wait_until(
            lambda: (
                info(copy, "replication")["master_repl_offset"]
                == info(client, "replication")["master_repl_offset"]
            )
        )
        assert client.call("DEBUG", "DIGEST") == copy.call("DEBUG", "DIGEST")
        assert client.call("DBSIZE") == len(client.call("KEYS", "*"))
    client.call("CONFIG", "SET", "notify-keyspace-events", "")


@pytest.mark.parametrize("tag", ["", "{busy}"])
def test_frequently_used_keys_stay(node, tag):
    """Also if all other keys are in one slot, which is nearly always locked."""
    client, wanted = node.connect(), [f"wanted{number}" for number in range(200)]
    client.call("CONFIG", "SET", "lfu-log-factor", 0, "lfu-decay-time", 0)
    limit = limit_memory(client, "allkeys-lfu", 4 * MB)
    fill(client, "wanted", len(wanted))
    pipeline(client, *[("TOUCH", *wanted)] * 5)
    at_once(*[partial(fill, node.connect(), f"{tag}{number}:", 5000) for number in range(3)])
    assert int(info(client, "stats")["evicted_keys"]) > 5000
    assert client.call("EXISTS", *wanted) > 0.9 * len(wanted)
    memory = info(client, "memory")
    assert limit - MB < int(memory["used_memory"]) - int(memory["mem_replication_backlog"]) < limit + MB // 4


def test_writes_are_refused_once_nothing_is_left_to_evict(node):
    client = node.connect()
    fill(client, "volatile", 500, "EX", 100_000)
    limit_memory(client, "volatile-lru", MB // 2)
    writes = [[("SETRANGE", f"{writer}:{n}", 2000, "v") for n in range(1000)] for writer in range(3)]
    replies = at_once(*[partial(pipeline, node.connect(), *each) for each in writes])
    assert {str(reply)[:4] for each in replies for reply in each} == {"2001", "OOM "}
    assert client.call("KEYS", "volatile*") == []


def test_a_read_that_runs_again_at_its_timeout_counts_as_a_command(node):
    """For time under `mode`, the doctor would suggest looking for MONITOR."""
    client = node.connect()
    assert client.call("TS.READ", "series", "-", "BLOCK", 1, 1) == []
    assert info(client, "threads")["exclusive_usec_mode"] == "0"
    assert "ts.read" in ran_alone(client)
