"""A key changes while its slot is elsewhere. What its clients have left on the node must not outlast that."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

import pytest

from gossip.slots import key_slot
from programs import program
from seeded import slow_after
from shoal import testing
from waiting import wait_until

from .conftest import Connection

SLOT = key_slot(b"c")


def set_slot(admin, slot, *args) -> None:
    wait_until(lambda: admin.ask("CLUSTER", "SETSLOT", slot, *args) == b"OK")


def open_slot(cluster, source: int, target: int, slot: int = SLOT) -> None:
    set_slot(cluster.admins[target], slot, "IMPORTING", cluster.ids[source])
    set_slot(cluster.admins[source], slot, "MIGRATING", cluster.ids[target])


def move_by_keys(cluster, source: int, target: int) -> None:
    open_slot(cluster, source, target)
    for key in cluster.admins[source].ask("CLUSTER", "GETKEYSINSLOT", SLOT, 1000):
        assert cluster.admins[source].ask("MIGRATE", "127.0.0.1", cluster.nodes[target].port, key, 0, 60_000)
    for number in (target, source, 0):
        set_slot(cluster.admins[number], SLOT, "NODE", cluster.ids[target])
    redirect = f"-MOVED {SLOT} 127.0.0.1:{cluster.nodes[target].port}"
    wait_until(lambda: cluster.admins[3].ask("TYPE", "c") == redirect)


def fail_over(cluster, successor: int, primary: int) -> None:
    wait_until(lambda: cluster.admins[successor].info("replication").get("master_link_status") == "up")
    assert cluster.admins[successor].ask("CLUSTER", "FAILOVER") == b"OK"
    wait_until(lambda: cluster.admins[primary].info("replication").get("master_link_status") == "up")


@contextmanager
def moved(cluster) -> Iterator[int]:
    cluster.move(b"c", 1, 2)
    yield 2
    cluster.move(b"c", 2, 1)


@contextmanager
def moved_by_keys(cluster) -> Iterator[int]:
    move_by_keys(cluster, 1, 2)
    yield 2
    move_by_keys(cluster, 2, 1)


@contextmanager
def opened(cluster) -> Iterator[int]:
    """The move is given up, so the slot's owner never changes."""
    open_slot(cluster, 1, 2)
    yield 2
    cluster.admins[2].pipeline(("ASKING",), ("DEL", "c"))
    for number in (1, 2):
        set_slot(cluster.admins[number], SLOT, "STABLE")


@contextmanager
def failed_over(cluster) -> Iterator[int]:
    fail_over(cluster, 3, 1)
    yield 3
    fail_over(cluster, 1, 3)


@contextmanager
def failed_over_and_synced(cluster) -> Iterator[int]:
    """The former primary gets a snapshot in place of the writes."""
    fail_over(cluster, 3, 1)
    successor, former = cluster.admins[3], cluster.admins[1]
    syncs = successor.info("stats")["sync_full"]
    assert former.ask("DEBUG", "FAULT", "CUT-OFF", 600_000, cluster.nodes[3].address) == b"OK"
    yield 3
    assert successor.ask("CONFIG", "SET", "repl-backlog-size", 16384) == b"OK"
    for _ in range(8):
        assert successor.ask("SET", "{c}filler", bytes(1 << 18)) == b"OK"
    assert former.ask("DEBUG", "FAULT", "HEAL") == b"OK"
    fail_over(cluster, 1, 3)
    assert successor.info("stats")["sync_full"] != syncs


WAYS = [moved, moved_by_keys, opened, failed_over, failed_over_and_synced]


def on_both_ports(cluster, *setup) -> list:
    """Clients of the owner's own port, and of the proxy ports of the owner, its replica and another node."""
    direct = cluster.direct(1)
    assert not [reply for reply in direct.pipeline(*setup) if isinstance(reply, str)]
    return [direct, *[cluster.connect(number, *setup) for number in (1, 3, 0)]]


def write(cluster, number: int, *requests) -> None:
    for request in requests:
        assert not isinstance(cluster.admins[number].pipeline(("ASKING",), request)[1], str)


@pytest.mark.parametrize("away", WAYS)
@pytest.mark.parametrize(
    "writes", slow_after(1, [["SET c 1", "DEL c"], ["SET c 1"]]), ids=["set and deleted", "set"]
)
def test_a_watch_of_a_missing_key_fails(cluster, away, writes):
    watchers = on_both_ports(cluster, ("WATCH", "c"))
    with away(cluster) as writer:
        write(cluster, writer, *map(str.split, writes))
    transaction = [("MULTI",), ("SET", "c", 2), ("EXEC",)]
    assert [each.pipeline(*transaction)[-1] for each in watchers] == [None] * len(watchers)
    assert [each.pipeline(("WATCH", "c"), *transaction)[-1] for each in watchers] == [[b"OK"]] * len(watchers)


def assert_invalidated(reader, key: bytes) -> None:
    assert reader.next() in ([b"invalidate", [key]], [b"invalidate", None])


@pytest.mark.parametrize("away", WAYS[:-1])
def test_a_missing_key_is_invalidated_before_its_slot_returns(cluster, away):
    readers = [
        reader
        for mode in ((), ("BCAST",))
        for reader in on_both_ports(cluster, ("HELLO", 3), ("CLIENT", "TRACKING", "ON", *mode), ("GET", "c"))
    ]
    with away(cluster) as writer:
        write(cluster, writer, ("SET", "c", 1))
        for reader in readers:
            assert_invalidated(reader, b"c")


def test_a_missing_key_of_an_unsharded_database_is_invalidated_when_it_begins_to_move(cluster):
    redirects = {each.pipeline(("SELECT", 1), ("GET", "c"), ("SELECT", 0))[1] for each in cluster.admins}
    _, slot, address = (redirects - {None}).pop().split()
    source = [f"127.0.0.1:{node.port}" for node in cluster.nodes].index(address)
    reader = cluster.connect(3, ("HELLO", 3), ("SELECT", 1), ("CLIENT", "TRACKING", "ON"), ("GET", "c"))
    open_slot(cluster, source, (source + 1) % 3, slot)
    assert reader.next() == [b"invalidate", None]
    for admin in cluster.admins[:3]:
        set_slot(admin, slot, "STABLE")


@pytest.mark.parametrize("away", WAYS[:-1])
def test_clients_of_a_proxy_port_keep_waiting_and_listening(cluster, away):
    waiters = [cluster.connect(number) for number in (1, 3, 0)]
    subscribers = [cluster.connect(number, ("SSUBSCRIBE", "c")) for number in (1, 3, 0)]
    for waiter in waiters:
        waiter.post(("BLPOP", "{c}jobs", 0))
    wait_until(lambda: cluster.admins[1].info("clients")["blocked_clients"] == "3")
    client = cluster.connect(2, ("SET", "{c}written", 1))
    with away(cluster):
        assert client.ask("SPUBLISH", "c", "away") == 3
    assert client.ask("WAIT", 1, 0) == 1
    assert client.pipeline(("SPUBLISH", "c", "back"), ("RPUSH", "{c}jobs", 1, 2, 3)) == [3, 3]
    assert sorted(waiter.next()[1] for waiter in waiters) == [b"1", b"2", b"3"]
    assert [[each.next()[2], each.next()[2]] for each in subscribers] == [[b"away", b"back"]] * 3


@pytest.mark.parametrize("away", slow_after(1, WAYS))
def test_cursors_go_on(cluster, away):
    keys = [b"{c}%d" % number for number in range(200)]
    client = cluster.connect(0, ("FT.CREATE", "index", "SCHEMA", "n", "NUMERIC"))
    client.pipeline(*[("HSET", key, "n", 1) for key in keys], ("SADD", "{c}set", *keys))
    (_, *rows), rest = client.ask("FT.AGGREGATE", "index", "*", "LOAD", 1, "__key", "WITHCURSOR", "COUNT", 50)
    scans = {scan: client.ask(*scan, 0, "COUNT", 50) for scan in (("SCAN",), ("SSCAN", "{c}set"))}
    with away(cluster):
        pass
    for scan, (cursor, found) in scans.items():
        assert cursor != b"0"
        while cursor != b"0":
            cursor, more = client.ask(*scan, cursor, "COUNT", 1000)
            found += more
        assert set(found) >= set(keys)
    while rest:
        (_, *more), rest = client.ask("FT.CURSOR", "READ", "index", rest)
        rows += more
    assert sorted(key for _, key in rows) == sorted(keys)


def migrate(cluster, key: str) -> None:
    assert cluster.admins[1].ask("MIGRATE", "127.0.0.1", cluster.nodes[2].port, key, 0, 60_000) == b"OK"


def wait_for_blocked(admin, count: int) -> None:
    wait_until(lambda: admin.info("clients")["blocked_clients"] == str(count))


@pytest.mark.parametrize(
    "at", slow_after(2, [None, 0, 1]), ids=["ordinary port", "another node", "the owner"]
)
def test_a_waiting_move_does_not_recreate_a_destination_that_has_left(start_cluster, at):
    cluster = start_cluster()
    source, waiter = cluster.admins[1], cluster.direct(1) if at is None else cluster.connect(at)
    source.pipeline(("RPUSH", "{c}from", 1), ("RPUSH", "{c}to", "old"))
    waiter.post(("BLMOVEM", "{c}from", "{c}to", "LEFT", "RIGHT", 0, "EXACTLY", 2, "BULK"))
    wait_for_blocked(source, 1)
    open_slot(cluster, 1, 2)
    migrate(cluster, "{c}to")
    source.ask("RPUSH", "{c}from", 2)
    assert source.ask("CLUSTER", "GETKEYSINSLOT", SLOT, 9) == [b"{c}from"]
    if at is None:
        assert waiter.next().startswith("-TRYAGAIN")
        return
    migrate(cluster, "{c}from")
    assert waiter.next() == [b"1", b"2"]
    assert waiter.ask("LRANGE", "{c}to", 0, -1) == [b"old", b"1", b"2"]


@pytest.mark.slow
@pytest.mark.parametrize("at", [0, 1])
def test_a_waiting_read_of_samples_follows_its_series_and_times_out_there(start_cluster, at):
    cluster = start_cluster()
    reader, writer = cluster.connect(at), cluster.connect(0, ("TS.ADD", "c", 1, 1))
    reader.post(("TS.READ", "c", "-", "BLOCK", 0, 2))
    wait_for_blocked(cluster.admins[1], 1)
    open_slot(cluster, 1, 2)
    migrate(cluster, "c")
    writer.ask("TS.ADD", "c", 2, 2)
    assert [time for time, _ in reader.next()] == [1, 2]
    assert len(reader.ask("TS.READ", "c", "-", "BLOCK", 10, 3)) == 2


@pytest.mark.slow
def test_broadcasts_cover_a_primary_that_imports_its_first_slot(start_cluster):
    cluster = start_cluster()
    cluster.admins[3].ask("CLUSTER", "RESET", "SOFT")  # the replica becomes an empty primary
    cluster.admins[3].ask("CLUSTER", "MEET", "127.0.0.1", cluster.nodes[0].port)
    wait_until(lambda: all(b"slave" not in admin.ask("CLUSTER", "NODES") for admin in cluster.admins))
    cache = cluster.connect(0, ("HELLO", 3), ("CLIENT", "TRACKING", "ON", "BCAST"))
    open_slot(cluster, 1, 3)
    assert cluster.connect(2).ask("SET", "c", 1) == b"OK"
    wait_until(lambda: cache.next() == [b"invalidate", [b"c"]])


@pytest.fixture
def beside_redis(free_port):
    """A cluster in which Redis has all slots, and two clients of our node's proxy port."""
    port, config = free_port(), {"cluster-node-timeout": 15_000, "cluster-allow-replica-migration": "no"}
    with testing.Cluster(shards=1, replicas=0, server=program("redis-server"), config=config) as setup:
        ours = setup.start_node(server="shoal", config={"cluster-proxy-port": port})
        setup.join(ours)
        connect = partial(Connection, port, ours.directory / "node.log")
        clients = [wait_until(connect, "the proxy port is open", not_yet=ConnectionError) for _ in range(2)]
        yield setup, *clients
        for client in clients:
            client.socket.close()


def open_between(source, target):
    target.call("CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.node_id)
    source.call("CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.node_id)


def hand_over(setup, source, target):
    """The source learns of it from the bus, so that the next claim has a higher epoch."""

    def epochs(name):
        return {re.search(rb"%b:(\d+)" % name, node.call("CLUSTER", "INFO"))[1] for node in setup.nodes}

    wait_until(lambda: (len(epochs(b"my_epoch")), len(epochs(b"current_epoch"))) == (2, 1))
    target.call("CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.node_id)
    target.call("CLUSTER", "SETSLOT", SLOT, "NODE", target.node_id)
    setup.settle()


@pytest.mark.cache_mode
def test_a_slot_that_leaves_redis_ends_watches_and_caches(beside_redis):
    setup, watcher, cache = beside_redis
    redis, ours = setup.nodes
    assert watcher.ask("WATCH", "c") == b"OK"
    assert cache.pipeline(("HELLO", 3), ("CLIENT", "TRACKING", "ON"), ("GET", "c"))[1:] == [b"OK", None]
    hand_over(setup, redis, ours)
    assert cache.next() == [b"invalidate", None]
    ours.call("SET", "c", 1)
    ours.call("DEL", "c")
    hand_over(setup, ours, redis)
    assert watcher.pipeline(("MULTI",), ("SET", "c", 2), ("EXEC",))[-1] is None


@pytest.mark.cache_mode
def test_a_watch_at_redis_ends_if_its_key_was_read_during_a_move_that_is_given_up(beside_redis):
    setup, watcher, writer = beside_redis
    redis, ours = setup.nodes
    for read, reply in (("GET c", b"1"), ("MGET c b", [b"1", None]), ("EXISTS b c", 1)):
        assert watcher.ask("WATCH", "c") == b"OK"
        open_between(redis, ours)
        assert writer.ask("SET", "c", 1) == b"OK"
        assert watcher.ask(*read.split()) == reply
        assert writer.ask("DEL", "c") == 1
        for node in setup.nodes:
            node.call("CLUSTER", "SETSLOT", SLOT, "STABLE")
        assert watcher.pipeline(("MULTI",), ("SET", "c", 2), ("EXEC",))[-1] is None, read


@pytest.mark.cache_mode
def test_a_transaction_at_redis_fails_if_its_watched_and_queued_keys_are_apart(beside_redis):
    setup, watcher, writer = beside_redis
    redis, ours = setup.nodes
    increment = ("MULTI",), ("INCR", "{c}n"), ("EXEC",)
    assert watcher.pipeline(("WATCH", "c"), *increment, ("WATCH", "c"))[-2] == [1]
    open_between(redis, ours)
    assert writer.ask("SET", "c", 1) == b"OK"
    assert watcher.pipeline(*increment)[-1] is None


@pytest.mark.cache_mode
def test_an_importing_redis_gets_only_the_keys_that_the_owner_lacks(beside_redis):
    setup, watcher, cache = beside_redis
    redis, ours = setup.nodes
    hand_over(setup, redis, ours)
    assert watcher.ask("SET", "{c}n", 100) == b"OK"
    open_between(ours, redis)
    assert watcher.pipeline(("WATCH", "c"), ("MULTI",), ("INCR", "{c}n"), ("EXEC",))[-1] is None
    assert redis.call("DBSIZE") == 0
    assert watcher.pipeline(("WATCH", "c"), ("MULTI",), ("DEL", "c"), ("EXEC",))[-1] == [0]

    cache.pipeline(("HELLO", 3), ("CLIENT", "TRACKING", "ON"))
    for read, reply in (("GET c", None), ("MGET c b", [None, None])):
        assert cache.ask(*read.split()) == reply
        assert cache.next() == [b"invalidate", None], "it would miss the end of the move"
    assert watcher.ask("WATCH", "c") == b"OK"
    for node in setup.nodes:
        node.call("CLUSTER", "SETSLOT", SLOT, "STABLE")
    ours.call("SET", "c", 1)
    assert watcher.pipeline(("MULTI",), ("PING",), ("EXEC",))[-1] is None


@pytest.mark.cache_mode
def test_a_flush_reaches_a_node_that_imports_its_first_slot_from_redis(beside_redis):
    setup, client, _ = beside_redis
    redis, ours = setup.nodes
    ours.call("CONFIG", "SET", "min-replicas-to-write", 1)
    assert client.pipeline(("FLUSHALL",), ("SET", "c", 1)) == [b"OK"] * 2, "an empty node is left alone"
    ours.call("CONFIG", "SET", "min-replicas-to-write", 0)
    open_between(redis, ours)
    redis.call("MIGRATE", "127.0.0.1", ours.port, "c", 0, 60_000)
    assert client.pipeline(("GET", "c"), ("FLUSHALL",), ("GET", "c")) == [b"1", b"OK", None]


@pytest.mark.parametrize("others", slow_after(1, [(), ("a",)]), ids=["one slot", "two slots"])
def test_a_watch_at_the_importer_ends_if_only_the_owner_gives_up_the_move(start_cluster, others):
    cluster = start_cluster()
    open_slot(cluster, 1, 2)
    watchers = [cluster.connect(number, ("WATCH", "c", *others)) for number in range(4)]
    for watcher in watchers:
        assert watcher.pipeline(("MULTI",), ("DEL", "c"), ("EXEC",), ("WATCH", "c", *others))[-2] == [0]
    set_slot(cluster.admins[1], SLOT, "STABLE")
    assert cluster.admins[1].ask("SET", "c", 100) == b"OK"
    for number, watcher in enumerate(watchers):
        assert watcher.pipeline(("MULTI",), ("INCR", "c"), ("EXEC",))[-1] is None
        assert cluster.admins[1].ask("INCR", "c") == 101 + number
        assert watcher.pipeline(("MULTI",), ("EXISTS", "c"), ("EXEC",))[-1] == [1], "no watch is left"
    assert cluster.admins[2].ask("DBSIZE") == 0


@pytest.mark.slow
def test_a_watch_at_the_importer_ends_when_the_slot_is_opened_again(start_cluster):
    cluster = start_cluster()
    open_slot(cluster, 1, 2)
    watcher = cluster.connect(0, ("WATCH", "c"))
    set_slot(cluster.admins[1], SLOT, "STABLE")
    assert cluster.admins[1].pipeline(("SET", "c", 1), ("DEL", "c")) == [b"OK", 1]
    open_slot(cluster, 1, 2)
    assert watcher.pipeline(("MULTI",), ("INCR", "c"), ("EXEC",))[-1] is None


@pytest.mark.parametrize("others", [(), (("INCR", "b"),)], ids=["one slot", "two slots"])
def test_a_transaction_does_not_follow_ask_to_a_copy_of_a_key_that_has_not_moved(start_cluster, others):
    cluster = start_cluster()
    clients, source = [cluster.connect(number, ("SET", "c", 0)) for number in range(4)], cluster.admins[1]
    migrate = ("MIGRATE", "127.0.0.1", cluster.nodes[2].port, "c", 0, 60_000)
    open_slot(cluster, 1, 2)
    assert source.ask(*migrate, "COPY") == b"OK"
    for client in clients:
        assert client.pipeline(("MULTI",), ("PING",), ("INCR", "{c}n"), *others, ("EXEC",))[-1][0] == b"PONG"
        client.pipeline(("MULTI",), ("INCR", "{c}n"), ("INCR", "c"), *others)
        client.post(("EXEC",))
    wait_until(lambda: "errorstat_TRYAGAIN" in source.info("errorstats"))
    assert source.ask(*migrate, "REPLACE") == b"OK"
    assert sorted(client.next()[1] for client in clients) == [1, 2, 3, 4]
    assert clients[0].ask("MGET", "c", "{c}n") == [b"4", b"8"]


@pytest.mark.cache_mode
def test_nor_does_it_follow_the_ask_of_redis(beside_redis):
    setup, client, _ = beside_redis
    redis, ours = setup.nodes
    assert client.ask("SET", "c", 0) == b"OK"
    open_between(redis, ours)
    redis.call("MIGRATE", "127.0.0.1", ours.port, "c", 0, 60_000, "COPY")
    assert client.pipeline(("MULTI",), ("INCR", "{c}n"), ("EXEC",))[-1] == [1]
    ours.call("CONFIG", "SET", "cluster-proxy-timeout", 100)
    assert "not executed" in client.pipeline(("MULTI",), ("INCR", "{c}n"), ("INCR", "c"), ("EXEC",))[-1]
