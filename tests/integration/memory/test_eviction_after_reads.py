"""What a read takes or leaves evicts nothing until a write needs the room."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from redis import Redis

from shoal.testing import Cluster, Node
from waiting import wait_until

pytestmark = pytest.mark.cache_mode


def fill(client: Redis, free_bytes: int) -> None:
    client.mset({f"{{a}}{number}": bytes(100) for number in range(20_000)})
    client.config_set("maxmemory", "1gb", "maxmemory-policy", "allkeys-random")  # measures the memory
    info = client.info()
    client.config_set("maxmemory", info["used_memory"] - info["mem_not_counted_for_evict"] + free_bytes)


def test_a_pause_is_no_write() -> None:
    with Node() as node, Redis(port=node.port, socket_timeout=60) as client:
        fill(client, 300_000)
        with client.pipeline() as watcher:
            watcher.watch(*range(20_000))
            wait_until(lambda: client.info()["current_eviction_exceeded_time"])
            client.client_pause(1, all=False)
            client.delete("nothing")  # waits for the end of the pause
            assert client.dbsize() == 20_000


def test_replies_that_are_built_in_slices_do_not_count() -> None:
    with Cluster(shards=1, replicas=0) as cluster, ThreadPoolExecutor(4) as pool:
        [node] = cluster.primaries
        with Redis(port=node.port, socket_timeout=60) as client:
            fill(client, 1 << 20)
            request = ("CLUSTER", "SLOT-STATS", "SLOTSRANGE", 0, 16383)
            reads = [pool.submit(client.execute_command, *request) for _ in range(4)]
            while not all(each.done() for each in reads):
                client.set("{a}0", 1)
            assert [len(each.result()) for each in reads] == [16384] * 4
            assert client.dbsize() == 20_000


@pytest.mark.slow
def test_a_long_series_from_another_shard_does_not_count() -> None:
    with Cluster(shards=2, replicas=0) as cluster, ThreadPoolExecutor(1) as pool:
        asked, owner = cluster.primaries
        with Redis(port=owner.port, socket_timeout=60) as client:
            client.eval(
                "for i = 1, 1e5 do redis.call('TS.ADD', KEYS[1], i, i, 'LABELS', 'a', 'b') end", 1, "{a}"
            )
            fill(client, 1 << 20)
            request = ("TS.MRANGE", "-", "+", "FILTER", "a=b")
            reads = [pool.submit(Redis(port=asked.port).execute_command, *request) for _ in range(6)]
            while not reads[-1].done():
                client.set("{a}0", 1)
            assert [len(each.result()) for each in reads] == [1] * 6
            assert client.dbsize() == 20_001
