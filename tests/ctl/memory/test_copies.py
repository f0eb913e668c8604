"""ctl refuses no copy that fits, and evicts nothing for one without consent."""

from typing import Any

import pytest
from redis import Redis

from rare_words import FILL_WITH_RARE_WORDS
from shoal.testing import Node
from waiting import wait_until

pytestmark = pytest.mark.slow

SKIPPING_INDEX = ("FT.CREATE", "i", "SKIPINITIALSCAN", "SCHEMA", "t", "TEXT")


def assert_nothing_evicted(client: Redis) -> None:
    client.set("{a}0", 1)
    wait_until(lambda: not client.info()["current_eviction_exceeded_time"])
    assert client.info()["evicted_keys"] == 0


def test_a_replica_with_larger_indexes_is_promoted(ctl: Any, free_run) -> None:
    ctl("create", "--nodes", "2", "--replicas", "1", "--base-port", str(port := free_run(2)))
    primary, replica = Redis(port=port, socket_timeout=60), Redis(port=port + 1, socket_timeout=60)
    primary.eval(FILL_WITH_RARE_WORDS, 1, "{b}", 6000)
    primary.execute_command(*SKIPPING_INDEX)
    ctl("set-config", "maxmemory", "5mb", "maxmemory-policy", "allkeys-lru", "--yes")
    assert primary.wait(1, 60_000) == 1
    replica.save()
    ctl("stop", str(port + 1), "--yes")
    ctl("start")
    wait_until(lambda: replica.info()["used_memory"] > 7 << 20)
    wait_until(lambda: replica.info()["master_link_status"] == "up")
    ctl("failover", str(port))
    assert_nothing_evicted(replica)


def test_a_replica_whose_lists_have_plain_ends_is_promoted(ctl: Any, free_run) -> None:
    ctl("create", "--nodes", "2", "--replicas", "1", "--base-port", str(port := free_run(2)))
    ctl("set-config", "list-compress-depth", "1", "--yes")
    primary, replica = Redis(port=port, socket_timeout=60), Redis(port=port + 1, socket_timeout=60)
    for key in range(400):
        primary.rpush(key, *[bytes(1000)] * 30)
    ctl("failover", str(port))
    primary.save()
    ctl("stop", str(port), "--yes")
    ctl("start")
    wait_until(lambda: primary.info()["master_link_status"] == "up")
    ctl("failover", str(port + 1))
    for each in primary, replica:
        each.config_set("maxmemory", "18mb", "maxmemory-policy", "allkeys-lru")
    primary.setrange("filler", 10 << 20, "x")
    assert primary.wait(1, 60_000) == 1
    wait_until(lambda: replica.info()["used_memory"] < 18 << 20)
    ctl("failover", str(port))
    assert_nothing_evicted(replica)


@pytest.mark.parametrize("options", [(), ("--scan",)])
def test_a_live_import_stops_at_a_node_that_may_not_evict(ctl: Any, free_run, options) -> None:
    ctl("create", "--nodes", "1", "--replicas", "0", "--base-port", str(port := free_run(1)))
    target = Redis(port=port, socket_timeout=60)
    target.set("own", 1, ex=3600)
    target.config_set("maxmemory", "4mb", "maxmemory-policy", "volatile-lru")
    with Node(config={"repl-diskless-sync-delay": 0, "notify-keyspace-events": "KEA"}) as node:
        node.call("DEBUG", "POPULATE", 10_000, "key", 1000)
        said = ctl("import", f"127.0.0.1:{node.port}", "--live", *options, "--yes", status=1)
    assert "has no room" in said
    assert_nothing_evicted(target)


def test_a_cutover_accepts_the_evictions_of_a_cache(ctl: Any, free_run) -> None:
    ctl("create", "--nodes", "1", "--replicas", "0", "--base-port", str(free_run(1)))
    ctl("set-config", "maxmemory", "4mb", "maxmemory-policy", "allkeys-lru", "--yes")
    with Node(config={"repl-diskless-sync-delay": 0}) as node:
        node.call("DEBUG", "POPULATE", 10_000, "key", 1000)
        said = ctl("import", f"127.0.0.1:{node.port}", "--cutover", "--yes")
    assert "has evicted" in said
    assert "10,000 keys in the cluster" not in said
