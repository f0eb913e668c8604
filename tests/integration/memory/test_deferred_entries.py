"""A copy evicts nothing for its search indexes, even if they are larger than the original's."""

from collections.abc import Iterator
from contextlib import suppress

import pytest
from redis import Redis
from redis.exceptions import OutOfMemoryError

from rare_words import FILL_WITH_RARE_WORDS
from shoal.testing import Cluster, Node
from waiting import wait_until

pytestmark = pytest.mark.cache_mode

COUNT = 6000
LIMIT_BYTES = 4 << 20  # enough for the keys, but not for their entries
CACHE = {"maxmemory": LIMIT_BYTES, "maxmemory-policy": "allkeys-lru", "repl-diskless-sync-delay": 0}
COUNT_ALL = ("FT.SEARCH", "i", "*", "LIMIT", 0, 0, "TIMEOUT", 0)


def fill_unindexed(node: Node) -> None:
    node.call("EVAL", FILL_WITH_RARE_WORDS, 1, "{b}", COUNT)
    node.call("FT.CREATE", "i", "SKIPINITIALSCAN", "SCHEMA", "t", "TEXT")


def info(node: Node) -> dict:
    with Redis(port=node.port, socket_timeout=60) as client:
        return client.info()


def assert_complete(node: Node) -> None:
    assert node.call(*COUNT_ALL) == [COUNT]
    node.call("SET", "{b}new", 1)
    wait_until(lambda: not info(node)["current_eviction_exceeded_time"])
    assert node.call("DBSIZE") == COUNT + 1
    assert info(node)["used_memory"] > 1.5 * LIMIT_BYTES


@pytest.fixture
def original() -> Iterator[Node]:
    with Node(config=CACHE) as node:
        fill_unindexed(node)
        yield node


@pytest.fixture
def restarted(original: Node) -> Node:
    original.call("SAVE")
    original.restart()
    assert_complete(original)
    return original


def test_only_a_lower_limit_evicts_after_a_restart(restarted: Node) -> None:
    restarted.call("CONFIG", "SET", "maxmemory", LIMIT_BYTES + 1000)
    assert_complete(restarted)
    restarted.call("CONFIG", "SET", "maxmemory", LIMIT_BYTES)
    wait_until(lambda: restarted.call("DBSIZE") < 0.8 * COUNT)


@pytest.mark.slow
def test_writes_bring_a_cache_back_to_its_limit(restarted: Node) -> None:
    for key in range(400):
        restarted.call("SET", key, bytes(50_000))
    wait_until(lambda: info(restarted)["used_memory"] < 1.4 * LIMIT_BYTES)


def test_the_limit_holds_again_once_the_data_fit(restarted: Node) -> None:
    restarted.call("CONFIG", "SET", "maxmemory-policy", "noeviction")
    restarted.call("FT.DROPINDEX", "i")
    wait_until(lambda: info(restarted)["mem_not_counted_for_evict"] < 100_000)
    with Redis(port=restarted.port, socket_timeout=60) as client, pytest.raises(OutOfMemoryError):
        client.set("long", bytes(LIMIT_BYTES))


def test_a_reload_evicts_nothing() -> None:
    with Node(config=CACHE | {"enable-debug-command": "yes"}) as node:
        fill_unindexed(node)
        node.call("DEBUG", "RELOAD")
        assert_complete(node)


def test_a_promotion_evicts_nothing(original: Node) -> None:
    with Node(config=CACHE) as replica:
        replica.call("REPLICAOF", "127.0.0.1", original.port)
        wait_until(lambda: info(replica)["master_link_status"] == "up")
        replica.call(*COUNT_ALL)
        replica.call("REPLICAOF", "NO", "ONE")
        assert_complete(replica)


def test_an_atomic_move_evicts_nothing() -> None:
    with Cluster(shards=2, replicas=0, config=CACHE | {"cluster-node-timeout": 60_000}) as cluster:
        source, target = cluster.primaries
        fill_unindexed(source)
        cluster.reshard([cluster.slot_of("b")], to=target)
        assert_complete(target)


def test_other_keys_cannot_take_the_room_of_deleted_entries(restarted: Node) -> None:
    restarted.call("CONFIG", "SET", "maxmemory-policy", "noeviction")
    restarted.call("DEL", *restarted.call("KEYS", "*")[: COUNT * 7 // 8])

    def is_purged() -> bool:
        now = info(restarted)
        return now["mem_not_counted_for_evict"] + 100_000 < now["used_memory"] < 1.3 * LIMIT_BYTES

    wait_until(is_purged)
    with Redis(port=restarted.port, socket_timeout=60) as client, suppress(OutOfMemoryError):
        for key in range(200):
            client.set(key, bytes(50_000))
    assert 0 < key * 50_000 < LIMIT_BYTES


@pytest.mark.slow
def test_what_is_written_during_the_scan_counts() -> None:
    with Node() as node, Redis(port=node.port, socket_timeout=60) as client:
        node.call("EVAL", FILL_WITH_RARE_WORDS, 1, "{b}", 4 * COUNT)
        node.call("FT.CREATE", "i", "SCHEMA", "t", "TEXT")
        node.call(*COUNT_ALL)
        limit_bytes = info(node)["used_memory"]
        client.config_set("maxmemory", limit_bytes, "maxmemory-policy", "allkeys-lru")
        client.config_rewrite()
        client.save()
        node.restart()
        node.call("SETRANGE", "long", limit_bytes // 2, "x")
        node.call(*COUNT_ALL)
        wait_until(lambda: info(node)["evicted_keys"])


def test_reads_during_the_scan_evict_nothing(original: Node) -> None:
    original.call("SAVE")
    original.restart()
    original.call("EVAL", "return 1 --" + "x" * 500_000, 0)
    assert original.call(*COUNT_ALL) == [COUNT]
    wait_until(lambda: info(original)["mem_not_counted_for_evict"] > LIMIT_BYTES)
    assert original.call("DBSIZE") == COUNT


def test_restores_into_a_full_cache_evict() -> None:
    with Node(config=CACHE) as node, Redis(port=node.port, socket_timeout=60) as client:
        node.call("FT.CREATE", "i", "PREFIX", 1, "doc", "SCHEMA", "t", "TEXT")
        for key in range(150):
            client.hset("original", "t", " ".join(f"w{key}x{at}" for at in range(2000)))
            client.restore(f"doc{key}", 0, client.dump("original"))
        wait_until(lambda: info(node)["used_memory"] < 1.4 * LIMIT_BYTES)


@pytest.mark.parametrize("way", ["import-mode", "workers"])
def test_the_entries_of_a_copied_document_evict_nothing(way: str) -> None:
    workers = {"worker-threads": 2} if way == "workers" else {}
    with Node(config=CACHE | workers) as node, Redis(port=node.port, socket_timeout=60) as client:
        node.call("FT.CREATE", "i", "PREFIX", 1, "doc", "SCHEMA", "t", "TEXT")
        client.hset("original", "t", " ".join(f"w{at}" for at in range(100_000)))
        if workers:
            client.eval(
                "return redis.call('RESTORE', KEYS[1], 0, ARGV[1])", 1, "doc", client.dump("original")
            )
        else:
            client.config_set("import-mode", "yes")
            client.copy("original", "doc")
            client.config_set("import-mode", "no")
        client.set("new", 1)
        assert client.dbsize() == 3
        assert info(node)["mem_indexes_deferred"]
