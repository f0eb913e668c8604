"""`node-hook hand-over`: a pod that is told to stop waits until the cluster can do without it."""

import os
import re
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
import redis

from connections import fill_reserve
from manifests import ROOT, container, shipped
from shoal.testing import Cluster, Node
from waiting import TIMEOUT_S, wait_until

pytestmark = pytest.mark.guarantee


@contextmanager
def stopping(node: Node, *seconds: str) -> Iterator[subprocess.Popen[str]]:
    """Starts the hook, by default with the manifest's time limit."""
    limit = seconds or re.findall(r"hand-over (\d+)", str(container(shipped()["StatefulSet"])["lifecycle"]))
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    with subprocess.Popen(
        [ROOT / "deploy" / "bin" / "node-hook", "hand-over", *limit],
        env=os.environ | {"PATH": path, "SHOAL_PORT": str(node.port)}, stdout=subprocess.PIPE, text=True,
    ) as hook:  # fmt: skip
        try:
            yield hook
        finally:
            hook.kill()


def test_the_last_node_of_a_shard_waits_for_the_other_and_hands_over() -> None:
    with Cluster() as cluster:
        lost, [last] = cluster.primary_of("key"), cluster.replicas_of("key")
        lost.kill()
        with stopping(last) as hook:
            assert "is down" in hook.stdout.readline()
            cluster.settle()
            last.call("SET", "key", "written meanwhile")
            with stopping(last, "1") as impatient:
                assert impatient.wait(TIMEOUT_S) == 0
            assert hook.poll() is None
            lost.restart()
            assert hook.wait(TIMEOUT_S) == 0
        last.kill()
        assert lost.call("GET", "key") == b"written meanwhile"


@pytest.mark.slow
def test_a_node_that_is_out_of_connections_for_a_moment_still_hands_over() -> None:
    with Cluster(shards=1, replicas=2, voters=True) as cluster:
        primary = cluster.primary_of("key")
        with redis.Redis("127.0.0.1", primary.port, single_connection_client=True) as client:
            client.config_set("maxclients", 1)
            reserve = fill_reserve(primary.port)
            client.config_resetstat()
            with stopping(primary) as hook:
                wait_until(lambda: client.info("stats")["rejected_connections"], "the hook is refused")
                reserve.clear()
                assert hook.wait(TIMEOUT_S) == 0
            assert client.role()[0] == b"slave"


@pytest.mark.cache_mode  # snapshots without an AOF
def test_a_primary_that_cannot_save_still_hands_over() -> None:
    """As on a full volume, where it refuses PING, and would not exit either."""
    config = {"save": "3600 1", "replica-ignore-disk-write-errors": "yes"}
    with Cluster(shards=1, replicas=2, voters=True, config=config) as cluster:
        primary = cluster.primary_of("key")
        (primary.directory / "dump.rdb").unlink(missing_ok=True)
        (primary.directory / "dump.rdb").mkdir()
        primary.call("BGSAVE")
        wait_until(lambda: b"rdb_last_bgsave_status:err" in primary.call("INFO"), "the save has failed")
        with stopping(primary) as hook:
            assert hook.wait(TIMEOUT_S) == 0
        assert primary.call("ROLE")[0] == b"slave"


def test_a_durable_primary_that_refuses_reads_still_waits() -> None:
    with Cluster(shards=1, replicas=2, voters=True, config={"min-replicas-to-acknowledge": 1}) as cluster:
        primary, [lost, _] = cluster.primary_of("key"), cluster.replicas_of("key")
        all_in_sync = re.compile(rb"shard_in_sync:\w+,\w+,\w+")
        wait_until(lambda: all_in_sync.search(primary.call("CLUSTER", "INFO")), "the shard has its record")
        cluster.partition(primary)
        lost.kill()
        primary.call("CONFIG", "SET", "min-replicas-acknowledge-timeout", 50)

        def refuses_reads() -> bool:
            with redis.Redis("127.0.0.1", primary.port) as client:
                [reply] = client.pipeline(transaction=False).dbsize().execute(raise_on_error=False)
            return "cannot confirm" in str(reply)

        wait_until(refuses_reads, "the primary has lost touch")
        with stopping(primary) as hook:
            assert "waiting to stop" in hook.stdout.readline()


@pytest.mark.slow
def test_a_busy_script_does_not_end_the_wait() -> None:
    with Cluster(shards=1, replicas=2, voters=True, config={"busy-reply-threshold": 1}) as cluster:
        primary, [lost, _] = cluster.primary_of("key"), cluster.replicas_of("key")
        lost.kill()
        with stopping(primary) as hook, socket.create_connection(("127.0.0.1", primary.port)) as script:
            assert "is down" in hook.stdout.readline()
            script.sendall(b"EVAL 'for _ = 1, 1e15 do end' 0\r\n")
            assert "BUSY" in hook.stdout.readline()
            primary.call("SCRIPT", "KILL")
            lost.restart()
            assert hook.wait(TIMEOUT_S) == 0
        assert primary.call("ROLE")[0] == b"slave"


def test_nodes_stop_in_turn_unless_all_of_them_stop() -> None:
    with Cluster(shards=1, replicas=2, voters=True) as cluster, ExitStack() as stack:
        primary, [first, second] = cluster.primary_of("key"), cluster.replicas_of("key")
        assert stack.enter_context(stopping(first)).wait(TIMEOUT_S) == 0
        waiting = stack.enter_context(stopping(second))
        assert "stops first" in waiting.stdout.readline()
        first.kill()
        assert "is down" in waiting.stdout.readline()
        assert stack.enter_context(stopping(primary)).wait(TIMEOUT_S) == 0
        assert waiting.wait(TIMEOUT_S) == 0


def test_a_durable_shard_delays_writes_while_its_replica_restarts() -> None:
    with Cluster(shards=1, replicas=1, config={"min-replicas-to-acknowledge": 1}) as cluster:
        primary, [replica] = cluster.primary_of("key"), cluster.replicas_of("key")
        with stopping(replica) as hook:
            assert hook.wait(TIMEOUT_S) == 0
        replica.kill()
        wait_until(lambda: b"waiting_for_replicas" in primary.call("INFO"), "writes are paused")
