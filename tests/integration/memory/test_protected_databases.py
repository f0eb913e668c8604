"""Keys that are never evicted: those of maxmemory-protected-databases, and the lock of ctl."""

from pathlib import Path

import pytest
import redis
from click.testing import CliRunner

from ctl.changes.execute.journal.lock import KEY
from ctl.cli import cli
from gossip.slots import database_slot
from node.config.file import CommandLine, ConfigFileError, load
from shoal.testing import Cluster, Error, Node
from waiting import wait_until

pytestmark = pytest.mark.cache_mode

LIMIT_BYTES = 8 << 20
CACHE = {"maxmemory": LIMIT_BYTES, "maxmemory-policy": "allkeys-lru", "maxmemory-protected-databases": 1}


def flood(client: redis.Redis, size_bytes: int, prefix: str = "cache") -> None:
    for batch in range(size_bytes // 200_000):
        pipeline = client.pipeline(transaction=False)
        for number in range(20):
            pipeline.set(f"{prefix}:{batch}:{number}", bytes(10_000), ex=5000)
        pipeline.execute()


@pytest.mark.slow
@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-random", "volatile-ttl", "volatile-lfu"])
def test_when_only_protected_keys_are_left_writes_fail_and_consumers_go_on(policy: str) -> None:
    with Node(config={**CACHE, "maxmemory-policy": policy}) as node:
        cache, queues = redis.Redis(port=node.port), redis.Redis(port=node.port, db=1)
        assert [each.info()["maxmemory_policy"] for each in (cache, queues)] == [policy, "noeviction"]
        cache.set(KEY, "owner", ex=1000)
        queues.rpush("jobs", "first", "second")
        queues.expire("jobs", 1000)
        flood(cache, 2 * LIMIT_BYTES)
        with pytest.raises(redis.OutOfMemoryError):
            flood(queues, 2 * LIMIT_BYTES)
        assert cache.keys() == [KEY]
        assert queues.lpop("jobs") == b"first"
        cache.config_set("maxmemory-protected-databases", "")
        flood(cache, LIMIT_BYTES)


def test_the_directive_takes_database_numbers() -> None:
    with Node() as node:
        node.call("CONFIG", "SET", "maxmemory-protected-databases", "3 1")
        for wrong in ("1,2", "-1", "queues"):
            with pytest.raises(Error, match="database numbers"):
                node.call("CONFIG", "SET", "maxmemory-protected-databases", wrong)
        with pytest.raises(Error, match="no database 16"):
            node.call("CONFIG", "SET", "maxmemory-protected-databases", "1 16")
        assert node.call("CONFIG", "GET", "maxmemory-protected-databases")[1] == b"1 3"


def test_a_node_does_not_start_with_a_protected_database_that_it_lacks() -> None:
    with pytest.raises(ConfigFileError, match="no database 1"):
        load(CommandLine(options=b"maxmemory-protected-databases 1\ncluster-enabled yes\n"))


@pytest.mark.slow
def test_a_cache_evicts_no_job_through_a_failover_and_a_reshard(tmp_path: Path) -> None:
    with Cluster(shards=2, replicas=1, proxy=True, config=CACHE) as cluster:
        cache, queues = (redis.Redis(port=cluster.proxy_port, db=db, socket_timeout=60) for db in (0, 1))
        assert [each.info()["maxmemory_policy"] for each in (cache, queues)] == ["allkeys-lru", "noeviction"]
        jobs = {f"job:{number}": b"%2000d" % number for number in range(1000)}
        queues.mset(jobs)

        def ctl(line: str, status: int) -> str:
            runner = CliRunner(env={"XDG_STATE_HOME": str(tmp_path)})
            result = runner.invoke(cli, f"cluster {line} --addr 127.0.0.1:{cluster.nodes[0].port}")
            assert result.exit_code == status, result.output
            return result.output

        def holder():
            (node,) = (each for each in cluster.primaries if b"db1:" in each.call("INFO", "keyspace"))
            return node

        flood(cache, 7 * LIMIT_BYTES)
        cluster.failover(holder())
        flood(cache, 7 * LIMIT_BYTES)
        (target,) = set(cluster.primaries) - {holder()}
        reshard = f"reshard --to {target.port} --slot {database_slot(1)} --yes"
        assert "will evict keys" in ctl(reshard, 0)
        flood(cache, 7 * LIMIT_BYTES)
        wait_until(lambda: holder() == target, not_yet=ValueError)
        assert queues.mget(jobs) == list(jobs.values())
