"""A copy whose keys take more than its original's evicts nothing for that, and returns to its limit."""

from collections.abc import Iterator
from itertools import count
from pathlib import Path

import pytest
import redis

from seeded import slow_after
from shoal.testing import Node
from waiting import wait_until

pytestmark = pytest.mark.cache_mode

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


def assert_evicts_nothing(client: redis.Redis) -> None:
    write(client, 0.01)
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


@pytest.mark.parametrize("kind", slow_after(1, SHRUNKEN))
def test_a_promotion_evicts_nothing(promoted: Node) -> None:
    assert_evicts_nothing(connect(promoted))


def test_restarts_evict_nothing(promoted: Node) -> None:
    keys = promoted.call("DBSIZE")
    for _ in range(2):
        promoted.restart()
        assert promoted.call("DBSIZE") == keys
    assert_evicts_nothing(connect(promoted))


def test_writes_bring_a_cache_back_to_its_limit_gradually(promoted: Node) -> None:
    client = connect(promoted)
    before = deferred(client)
    write(client, 0.05)
    assert before - 0.06 < deferred(client) < before - 0.01
    write(client, 0.4)
    assert not deferred(client)
    assert counted(client) < 1.01


@pytest.mark.slow
@pytest.mark.parametrize(
    "request_", ["FLUSHALL", f"CONFIG SET maxmemory {LIMIT - 1}", f"CONFIG SET maxmemory {2 * LIMIT}"]
)
def test_free_memory_or_a_lower_limit_ends_the_surplus(promoted: Node, request_: str) -> None:
    client = connect(promoted)
    promoted.call(*request_.split())
    wait_until(lambda: not deferred(client))
    wait_until(lambda: counted(client) * LIMIT <= client.info()["maxmemory"])


@pytest.mark.parametrize("file", slow_after(2, ["RDB", "AOF", "AOF of commands"]))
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
        assert_evicts_nothing(client)


def restart_above_the_limit(node: Node, share: float) -> redis.Redis:
    client = connect(node)
    client.config_set("maxmemory", 2 * LIMIT)
    fill(client, share)
    keys = client.dbsize()
    client.save()
    node.restart()
    assert client.dbsize() == keys
    return client


def test_a_file_opens_whole_under_a_lower_limit() -> None:
    with Node(config=CONFIG) as node:
        assert_evicts_nothing(restart_above_the_limit(node, 1.3))


def test_a_node_that_cannot_evict_takes_writes_up_to_a_tenth_above_its_limit() -> None:
    with Node(config=CONFIG | {"maxmemory-policy": "noeviction"}) as node:
        client = restart_above_the_limit(node, 1.05)
        write(client, 0.01)
        with pytest.raises(redis.OutOfMemoryError):
            write(client, 0.03)
        with pytest.raises(redis.OutOfMemoryError):
            restart_above_the_limit(node, 1.2).set("new", 1)


def test_the_marks_of_earlier_releases_are_skipped() -> None:
    with Node(config=CONFIG | {"appendonly": "yes"}) as node:
        client = connect(node)
        [path] = Path(client.config_get("dir")["dir"]).glob("*/*.incr.aof")
        client.set("first", 1)
        node.kill()
        with path.open("ab") as file:
            file.write(b"#shoal-usage 2000000 1000 0 500\r\n#COMPRESSED:lists:90000000+\r\n")
            file.write(b"*3\r\n$3\r\nSET\r\n$4\r\nlast\r\n$1\r\n1\r\n")
        node.restart()
        assert client.exists("first", "last") == 2


def test_the_keys_of_a_writable_replica_are_no_surplus() -> None:
    own_writes = {"replica-read-only": "no", "replica-ignore-maxmemory": "no"}
    with Node(config=CONFIG) as primary, Node(config=CONFIG | own_writes) as replica:
        original, copy = connect(primary), connect(replica)
        follow(replica, primary)
        write(copy, 1.1)
        write(original, 0.1)
        write(copy, 0.2)
        assert counted(copy) + deferred(copy) < 1.03
