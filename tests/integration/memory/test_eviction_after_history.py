"""A replica or an AOF replays the whole history of the data, which must leave nothing that evicts."""

from collections.abc import Callable

import pytest
from redis import Redis

from shoal.testing import Node
from waiting import wait_until

pytestmark = pytest.mark.cache_mode

CONFIG = {"maxmemory-policy": "allkeys-random", "repl-backlog-size": "16kb", "repl-diskless-sync-delay": 0}


def repeat(client: Redis, count: int, arguments: str) -> None:
    client.eval(f"for i = 1, {count} do redis.call({arguments}) end", 0)


def expire_keys(client: Redis) -> None:
    client.set("{a}", 1, ex=100_000)
    repeat(client, 60_000, "'SET', '{a}'..i, 1, 'PX', 1")
    wait_until(lambda: client.dbsize() == 1)


def expire_fields(client: Redis) -> None:
    repeat(client, 16_000, "'HSETEX', 'lasting'..i, 'EX', 100000, 'FIELDS', 1, 'f', 1")
    for _ in range(60):
        repeat(client, 300, "'HSETEX', i, 'PX', 1, 'FIELDS', 1, 'f', 1")
        wait_until(lambda: client.dbsize() == 16_000)


def pop_most_members(client: Redis) -> None:
    with client.pipeline(transaction=False) as pipeline:
        for key in range(300):
            pipeline.sadd(key, *range(600)).expire(key, 100_000).spop(key, 501)
        pipeline.execute()


def fields_of(day: int) -> str:
    return ", ".join(f"string.rep('{day:03}{field:03}', 10), 1" for field in range(100))


def delete_templates(client: Redis) -> None:
    for day in range(120):
        repeat(client, 12, f"'HSET', i, {fields_of(day)}")
        client.delete(*range(1, 13))
    client.script_flush("SYNC")
    client.memory_purge()  # or wait for a few seconds


def data_bytes(client: Redis) -> int:
    client.config_set("maxmemory", "1gb")  # measures the memory
    info = client.info()
    return info["used_memory"] - info["mem_not_counted_for_evict"]


def fits_without_deferral(client: Redis) -> bool:
    info = client.info()
    exempt_bytes = info["mem_not_counted_for_evict"] - info.get("mem_copy_deferred", 0)
    return info["used_memory"] - exempt_bytes <= info["maxmemory"]


@pytest.mark.slow
@pytest.mark.parametrize("history", [expire_keys, expire_fields, pop_most_members, delete_templates])
def test_a_promotion_evicts_nothing(history: Callable[[Redis], None]) -> None:
    with (
        Node(config=CONFIG) as primary,
        Node(config=CONFIG) as replica,
        Redis(port=primary.port, socket_timeout=60) as here,
        Redis(port=replica.port, socket_timeout=60) as there,
    ):
        there.replicaof("127.0.0.1", primary.port)
        wait_until(lambda: there.info()["master_link_status"] == "up")
        history(here)
        repeat(here, 1000, "'SET', 'filler'..i, string.rep('x', 1000)")
        wait_until(lambda: there.exists("filler1000"))
        there.config_set("maxmemory", data_bytes(here) + 150_000)
        there.replicaof("NO", "ONE")
        wait_until(lambda: there.set("filler1", 1) and not there.info()["current_eviction_exceeded_time"])
        wait_until(lambda: fits_without_deferral(there))
        assert there.info()["evicted_keys"] == 0
        assert there.info()["db0"]["expires"] == here.info()["db0"]["expires"]


def test_hashes_share_their_names_after_an_aof_with_many_older_names(ready_node, tmp_path) -> None:
    files = ("--dir", str(tmp_path), "--appendonly", "yes", "--appendfsync", "no")
    node = ready_node(*files)
    with Redis(port=node.port, socket_timeout=60) as client:
        delete_templates(client)
        empty_bytes = data_bytes(client)
        for day in range(120, 130):
            repeat(client, 10, f"'HSET', '{day}:'..i, {fields_of(day)}")
        client.script_flush("SYNC")
        limit_bytes = data_bytes(client) - empty_bytes + 250_000
    node.process.terminate()
    node.process.wait(60)
    node = ready_node(*files, "--maxmemory", str(limit_bytes), "--maxmemory-policy", "allkeys-random")
    with Redis(port=node.port, socket_timeout=60) as client:
        client.set("other", 1)
        wait_until(lambda: fits_without_deferral(client))
        assert (client.dbsize(), client.info()["evicted_keys"]) == (101, 0)


@pytest.mark.slow
@pytest.mark.parametrize(("lists", "is_rewritten"), [(600, False), (1500, True)])
def test_deleted_templates_keep_no_others_out_of_a_replay(ready_node, tmp_path, lists, is_rewritten) -> None:
    """The running node had freed them, so it gave a template to each list of twenty hashes."""
    files = ("--dir", str(tmp_path), "--appendonly", "yes", "--appendfsync", "no")
    node = ready_node(*files, "--auto-aof-rewrite-percentage", "0")
    with Redis(port=node.port, socket_timeout=60) as client:
        fill = "for i = 1, 6 + ARGV[1] / 12 do redis.call('HSET', ARGV[1]..':'..i, 'field'..ARGV[1], 1) end"
        for number in range(lists):
            client.eval(fill, 0, number)
        if is_rewritten:
            client.bgrewriteaof()
            node.wait_for_log("Background AOF rewrite finished successfully")
        repeat(client, 300, "'SET', 'filler', string.rep('x', 1000)")
        client.flushall(asynchronous=True)
        wait_until(lambda: not client.info()["lazyfree_pending_objects"])
        repeat(client, 300, "'SET', 'filler', string.rep('x', 1000)")
        client.memory_purge()
        for day in range(30):
            repeat(client, 20, f"'HSET', '{day}:'..i, {fields_of(day)}")
        client.script_flush("SYNC")
        limit_bytes = data_bytes(client) + 250_000
    node.process.terminate()
    node.process.wait(60)
    node = ready_node(*files, "--maxmemory", str(limit_bytes), "--maxmemory-policy", "allkeys-random")
    with Redis(port=node.port, socket_timeout=60) as client:
        client.set("other", 1)
        wait_until(lambda: fits_without_deferral(client))
        assert (client.dbsize(), client.info()["evicted_keys"]) == (602, 0)


@pytest.mark.parametrize("is_replica", [False, True])
def test_hashes_that_a_replay_leaves_plain_get_their_template_before_any_is_evicted(
    ready_node, tmp_path, is_replica
) -> None:
    """These hashes stop looking for one, because their first names are unique."""
    files = ("--dir", str(tmp_path), "--appendonly", "yes", "--auto-aof-rewrite-percentage", "0")
    node = ready_node(*files)
    with Redis(port=node.port, socket_timeout=60) as client:
        repeat(client, 20, f"'HSET', 'shared'..i, {fields_of(0)}")
        limit_bytes = data_bytes(client) + 1_000_000
        for name in "abcd":
            repeat(client, 400, f"'HSET', i, '{name}'..i, 1")
        repeat(client, 400, f"'HSET', i, {fields_of(0)}")
        repeat(client, 400, "'HDEL', i, 'a'..i, 'b'..i, 'c'..i, 'd'..i")
        assert data_bytes(client) > limit_bytes + 1_000_000
    node.process.terminate()
    node.process.wait(60)
    refusing = ready_node("--requirepass", "unknown", "--dbfilename", "other.rdb")
    role = ("--replicaof", "127.0.0.1", str(refusing.port)) if is_replica else ()
    node = ready_node(*files, *role, "--maxmemory", str(limit_bytes), "--maxmemory-policy", "allkeys-random")
    with Redis(port=node.port, socket_timeout=60) as client:
        client.replicaof("NO", "ONE")
        wait_until(lambda: data_bytes(client) < limit_bytes)
        client.set("other", 1)
        assert (client.dbsize(), client.info()["evicted_keys"]) == (421, 0)


def test_a_copy_of_a_vector_set_takes_its_memory_at_once() -> None:
    with Node(config={"enable-debug-command": "yes"}) as node, Redis(port=node.port) as client:
        for number in range(200):
            node.call("VADD", "k", "VALUES", 1500, *range(number, number + 1500), number, "NOQUANT")
        client.copy("k", "copy")
        before_bytes = data_bytes(client)
        node.call("DEBUG", "RELOAD")
        assert data_bytes(client) < before_bytes + 500_000
