"""A node on a full disk keeps running, keeps nodes.conf current, and can be stopped."""

import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest
import redis

from shoal.testing import Cluster
from waiting import wait_until


def answers(client: redis.Redis) -> bool:
    with suppress(redis.ConnectionError):
        return client.ping()
    return False


@pytest.fixture
def node(
    request: pytest.FixtureRequest, private_network: list[str], free_port: Callable[[], int], tmp_path: Path
) -> Iterator[tuple[redis.Redis, Path]]:
    """A client, and the node's disk of 1 MB. That needs the same right to namespaces as a network."""
    port, mount = free_port(), 'mount -t tmpfs -o size=1m disk "$0" && exec "$@" --dir "$0"'
    command = [sys.executable, "-m", "node", "--port", str(port), "--bind", "127.0.0.1"]
    command += getattr(request, "param", ["--cluster-enabled", "yes"])
    prefix = ["unshare", "--map-root-user", "--mount", "sh", "-c", mount, tmp_path]
    with subprocess.Popen([*prefix, *command]) as process, redis.Redis(port=port) as client:
        try:
            wait_until(lambda: answers(client))
            yield client, Path(f"/proc/{process.pid}/root{tmp_path}")
        finally:
            process.kill()


def test_nodes_conf_changes_and_grows_on_a_full_disk(node: tuple[redis.Redis, Path]) -> None:
    client, disk = node
    for first in range(0, 6000, 200):
        with pytest.raises(OSError, match="No space"), (disk / "filler").open("ab") as filler:
            filler.write(bytes(1 << 20))
        client.execute_command("CLUSTER", "ADDSLOTS", *range(first, first + 200, 2))
        client.execute_command("CLUSTER", "SAVECONFIG")
        assert f" {first + 198}\n" in (disk / "nodes.conf").read_text()


@pytest.mark.parametrize("node", [[]], indirect=True, ids=["standalone"])
def test_a_replica_outlives_a_snapshot_that_does_not_fit(node: tuple[redis.Redis, Path]) -> None:
    client, _ = node
    client.set("old", 1)
    with Cluster(shards=1, replicas=0, config={"repl-diskless-sync-delay": 0}) as cluster:
        [primary] = cluster.nodes
        for number in range(200):
            primary.call("SET", number, os.urandom(10_000))
        client.replicaof("127.0.0.1", primary.port)
        wait_until(lambda: b"sync_full:2" in primary.call("INFO", "stats"), "it tries again")
    assert client.get("old") == b"1"


@pytest.mark.parametrize("node", [[]], indirect=True, ids=["standalone"])
def test_a_durable_node_shuts_down_without_room_for_a_snapshot(node: tuple[redis.Redis, Path]) -> None:
    client, disk = node
    with pytest.raises(OSError, match="No space"), (disk / "filler").open("ab") as filler:
        filler.write(bytes(1 << 20))
    with pytest.raises(redis.ResponseError, match="UNCONFIRMED"):
        client.set("large", os.urandom(10_000))
    with pytest.raises(redis.ResponseError, match="Errors trying to SHUTDOWN"):
        client.shutdown(save=True)
    client.shutdown()
    assert not answers(client)
