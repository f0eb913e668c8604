"""A copy whose keys take more than its original's evicts nothing for that, and returns to its limit."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack
from itertools import count
from pathlib import Path

import pytest
import redis

from address_space import room_of
from shoal.testing import Cluster, Node
from waiting import wait_until

LIMIT = 20 << 20
CONFIG = {
    "maxmemory": LIMIT,
    "maxmemory-policy": "allkeys-random",
    "repl-backlog-size": "64kb",
    "repl-diskless-sync-delay": 0,
}
SHRUNKEN = {
    "sorted sets": "for i=1,999 do c('ZADD',k,i,i) end for i=1,999 do if i%3>0 then c('ZREM',k,i) end end",
    "sets": "for i=1,400 do c('SADD',k,i) end c('SADD',k,'9000000000') c('SREM',k,'9000000000')",
    "vector sets": "for i=1,300 do c('VADD',k,'VALUES',2,i,1,i) end for i=1,200 do c('VREM',k,i) end",
}
NAMES = count()


def connect(node: Node) -> redis.Redis:
    return redis.Redis(port=node.port, protocol=2, socket_timeout=60)


def counted(client: redis.Redis) -> float:
    info = client.info("memory")
    return (info["used_memory"] - info["mem_not_counted_for_evict"]) / LIMIT


def deferred(client: redis.Redis) -> float:
    return client.info("memory").get("mem_copy_deferred", 0) / LIMIT


def write(client: redis.Redis, share: float) -> None:
    for _ in range(int(share * LIMIT / 10_400)):
        client.mset({next(NAMES): bytes(1000) for _ in range(10)})


def fill(client: redis.Redis, share: float) -> None:
    while counted(client) < share:
        write(client, 0.005)


def measure(client: redis.Redis) -> None:
    """Until a new limit or the cron measures Python's small objects, INFO shows room that they have taken."""
    for limit in (LIMIT + 1, LIMIT):
        client.config_set("maxmemory", limit)


def add_shrunken(client: redis.Redis, kind: str) -> None:
    while counted(client) < 0.4:
        client.eval("local c, k = redis.call, KEYS[1] " + SHRUNKEN[kind], 1, next(NAMES))


def add_packed(client: redis.Redis) -> None:
    """Sorted sets that grow when they are loaded without listpacks."""
    client.config_set("zset-max-listpack-entries", 128)
    for _ in range(1500):
        client.zadd(next(NAMES), {number: number for number in range(100)})


def follow(replica: Node, primary: Node) -> None:
    replica.call("REPLICAOF", "127.0.0.1", primary.port)
    wait_until(lambda: connect(replica).info()["master_link_status"] == "up")


def assert_has_the_originals_room(client: redis.Redis) -> None:
    write(client, 0.02)
    info = client.info()
    assert info["evicted_keys"] == 0
    assert info["used_memory"] > 1.05 * LIMIT


@pytest.fixture
def kind() -> str:
    return "sorted sets"


@pytest.fixture
def promoted(kind: str) -> Iterator[Node]:
    """Has built the values by commands. Its primary had loaded them, and was 95 % full."""
    with Node(config=CONFIG | {"appendonly": "yes"}) as first, Node(config=CONFIG) as second:
        copy, original = connect(first), connect(second)
        add_shrunken(copy, kind)
        follow(second, first)
        first.call("FAILOVER")
        wait_until(lambda: copy.info().get("master_link_status") == "up")
        fill(original, 0.95)
        assert original.wait(1, 60_000) == 1
        wait_until(lambda: deferred(copy) > 0.1)
        copy.replicaof("NO", "ONE")
        yield first


@pytest.mark.parametrize("kind", SHRUNKEN)
def test_a_promoted_replica_has_its_primarys_room(promoted: Node) -> None:
    assert_has_the_originals_room(connect(promoted))


def test_restarts_from_the_aof_keep_the_room_and_add_none(promoted: Node) -> None:
    promoted.restart()
    client = connect(promoted)
    assert_has_the_originals_room(client)
    keys = []
    for _ in range(3):
        client.config_set("maxmemory-policy", "noeviction")
        with pytest.raises(redis.OutOfMemoryError):
            write(client, 0.08)
        keys.append(client.dbsize())
        promoted.restart()
    assert keys[-1] - keys[0] < 300


@pytest.mark.parametrize("batch", [10, 5000])
def test_deleted_data_fit_again(promoted: Node, batch: int) -> None:
    client = connect(promoted)
    names = list(client.scan_iter(count=1000, _type="string"))[:8000]
    client.delete(*names)
    until_s = client.info()["uptime_in_seconds"] + 3
    wait_until(lambda: client.info()["uptime_in_seconds"] >= until_s)
    for at in range(0, len(names), batch):
        client.mset(dict.fromkeys(names[at : at + batch], bytes(1000)))
    assert_has_the_originals_room(client)


def test_writes_bring_a_cache_back_to_its_limit_gradually(promoted: Node) -> None:
    client = connect(promoted)
    write(client, 0.08)
    assert deferred(client) > 0.05
    write(client, 0.4)
    assert not deferred(client)
    assert counted(client) < 1.01


@pytest.mark.parametrize(
    "request_", ["FLUSHALL", f"CONFIG SET maxmemory {LIMIT - 1}", f"CONFIG SET maxmemory {2 * LIMIT}"]
)
def test_free_memory_or_a_lower_limit_ends_the_surplus(promoted: Node, request_: str) -> None:
    client = connect(promoted)
    promoted.call(*request_.split())
    wait_until(lambda: not deferred(client))
    wait_until(lambda: counted(client) * LIMIT <= client.info()["maxmemory"])


@pytest.mark.parametrize("file", ["RDB", "AOF", "AOF of commands"])
def test_a_restart_with_larger_encodings_evicts_nothing(file: str) -> None:
    config = CONFIG | {"zset-max-listpack-entries": 0, "appendonly": "no" if file == "RDB" else "yes"}
    with Node(config=config | {"aof-use-rdb-preamble": "yes" if file == "AOF" else "no"}) as node:
        client = connect(node)
        add_packed(client)
        if file != "RDB":
            client.bgrewriteaof()
            wait_until(lambda: not client.info()["aof_rewrite_in_progress"])
        fill(client, 0.95)
        client.save()
        node.restart()
        assert_has_the_originals_room(client)


def test_a_restart_with_a_lower_limit_evicts() -> None:
    with Node(config=CONFIG) as node:
        client = connect(node)
        client.config_set("maxmemory", 2 * LIMIT)
        fill(client, 1.3)
        client.save()
        node.restart()
        wait_until(lambda: counted(client) + deferred(client) <= 1)


def test_the_originals_backlog_and_connections_hide_no_surplus() -> None:
    config = CONFIG | {"zset-max-listpack-entries": 0, "repl-backlog-size": "14mb"}
    with Node(config=config) as node, Node() as replica, ExitStack() as connections:
        client = connect(node)

        def use() -> None:
            wait_until(lambda: client.info().get("slave0", {}).get("state") == "online")
            for _ in range(800):
                connections.enter_context(connect(node)).ping()
                client.set("hot", bytes(20_000))

        add_packed(client)
        follow(replica, node)
        use()
        measure(client)
        fill(client, 0.95)
        for _ in range(2):
            client.save()
            node.restart()
        connections.close()
        use()
        assert_has_the_originals_room(client)


def leave_state(client: redis.Redis, state: str) -> None:
    """Takes about a fifth of the limit."""
    if state == "tracked keys":
        client.client_tracking_on()
        client.mget([f"{number:0100}" for number in range(32_000)])
    elif state == "scripts":
        for number in range(2000):
            client.script_load(f"return {number} --" + 1500 * "x")
    else:
        client.execute_command(state, *(f"{number:0200}" for number in range(10_000)))


@pytest.mark.parametrize("state", ["tracked keys", "scripts", "SUBSCRIBE", "WATCH"])
def test_the_state_of_the_originals_clients_hides_no_surplus(state: str) -> None:
    with Node(config=CONFIG | {"zset-max-listpack-entries": 0}) as node:
        client = connect(node)
        add_packed(client)
        with connect(node) as other:
            leave_state(other, state)
            measure(client)
            fill(client, 0.95)
            client.save()
            node.restart()
        with connect(node) as other:
            leave_state(other, state)
            assert_has_the_originals_room(client)


@pytest.mark.parametrize("save_points", ["", "9999 1"])
def test_the_clients_of_a_proxy_port_hide_no_surplus(save_points: str) -> None:
    config = CONFIG | {"zset-max-listpack-entries": 0, "save": save_points}
    with Cluster(shards=1, replicas=0, proxy=True, config=config) as cluster, ExitStack() as connections:
        [node] = cluster.nodes
        client = redis.Redis(port=node.port, db=1, socket_timeout=60)

        def use() -> None:
            for _ in range(600):
                connections.enter_context(redis.Redis(port=cluster.proxy_port)).get("key")

        add_packed(client)
        use()
        measure(client)
        fill(client, 0.95)
        client.save()
        node.restart()
        connections.close()
        use()
        assert_has_the_originals_room(client)


def test_reads_that_took_the_original_above_its_limit_cost_no_keys_at_a_restart() -> None:
    with Node(config=CONFIG | {"zset-max-listpack-entries": 0}) as node:
        client = connect(node)
        add_packed(client)
        fill(client, 0.95)
        leave_state(client, "tracked keys")
        assert counted(client) > 1.05
        client.save()
        node.restart()
        assert_has_the_originals_room(client)


def test_the_stems_of_an_index_are_no_surplus() -> None:
    with Node(config=CONFIG) as node:
        client = connect(node)
        node.call("FT.CREATE", "i", "SCHEMA", "t", "TEXT")
        for key in range(200):
            client.hset(next(NAMES), "t", " ".join(f"w{key}x{at}walking" for at in range(100)))
        measure(client)
        fill(client, 0.95)
        client.save()
        node.restart()
        assert deferred(client) < 0.05


def test_the_keys_of_a_writable_replica_are_no_surplus() -> None:
    own_writes = {"replica-read-only": "no", "replica-ignore-maxmemory": "no"}
    with Node(config=CONFIG) as primary, Node(config=CONFIG | own_writes) as replica:
        original, copy = connect(primary), connect(replica)
        follow(replica, primary)
        write(copy, 1.1)
        write(original, 0.1)
        copy.config_resetstat()
        wait_until(lambda: original.incr("counter") and "cmdstat_ping" in copy.info("commandstats"))
        write(copy, 0.2)
        assert counted(copy) + deferred(copy) < 1.03


def test_a_quiet_aof_gets_few_marks() -> None:
    with Node(config=CONFIG | {"appendonly": "yes"}) as node:
        client = connect(node)
        [path] = Path(client.config_get("dir")["dir"]).glob("*/*.incr.aof")
        client.setrange("long", 2 << 20, "x")
        until_s = client.info()["uptime_in_seconds"] + 5
        while (now_s := client.info()["uptime_in_seconds"]) < until_s:
            client.incr("counter")
            wait_until(lambda: client.info()["uptime_in_seconds"] > now_s)
        assert path.read_bytes().count(b"#shoal-usage") == 1


def test_restarts_do_not_wear_the_surplus_down(promoted: Node) -> None:
    client = connect(promoted)
    client.config_set("maxmemory", int(1.04 * LIMIT))
    client.config_rewrite()
    before = deferred(client)
    for _ in range(4):
        promoted.call("COMMAND", "DOCS")
        client.incr("counter")
        promoted.restart()
    assert deferred(client) > before - 0.02


def test_the_room_returns_after_the_machine_was_short_of_memory(promoted: Node) -> None:
    client = connect(promoted)
    info = client.info()
    with room_of(info["process_id"], 50 << 20):
        wait_until(lambda: counted(client) > 0.98)
        wait_until(lambda: client.info()["uptime_in_seconds"] > info["uptime_in_seconds"] + 2)
    wait_until(lambda: counted(client) < 0.97)
    assert_has_the_originals_room(client)


def test_a_writable_replica_that_does_not_evict_has_its_primarys_room() -> None:
    config = CONFIG | {"replica-read-only": "no", "zset-max-listpack-entries": 0}
    with Node(config=CONFIG) as primary, Node(config=config) as replica:
        original, copy = connect(primary), connect(replica)
        follow(replica, primary)
        for _ in range(1500):
            original.zadd(next(NAMES), {number: number for number in range(100)})
        fill(original, 0.95)
        assert original.wait(1, 60_000) == 1
        wait_until(lambda: counted(copy) < 0.97)
        copy.replicaof("NO", "ONE")
        assert_has_the_originals_room(copy)
