"""`archive` on real nodes. Writes are increments, so a byte that is lost or logged twice shows."""

import json
import random
import resource
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from archiving import Archiver, as_argument
from connections import raw_client, redis_client
from gossip.slots import key_slot
from programs import server_program
from seeded import slow_after
from shoal.testing import Cluster, Server
from waiting import TIMEOUT_S, standing_still, wait_until

pytestmark = pytest.mark.costly

KEYS = ("{b}1", "{b}2", "{a}1", "{a}2")
"""Of the first shard, and of the last."""
PEERS = ["redis-8/redis-server", "valkey-9/valkey-server"]
CONFIG = {"cluster-node-timeout": 60_000, "cluster-allow-replica-migration": "no", "shutdown-timeout": 600}


@dataclass
class Followed:
    cluster: Cluster
    archiver: Archiver
    target: Cluster
    ctl: Any

    def write(self, node: Server | None = None) -> None:
        for key in KEYS:
            (node or self.cluster.primary_of(key)).call("INCR", key)

    def expect(self, value: int, moment: int = 0) -> None:
        """A restore to the moment, by default to now, gives every key this value."""
        [node] = self.target.nodes
        node.call("FLUSHALL")
        at = as_argument(moment or self.archiver.moment())
        self.ctl("restore", str(self.archiver.folder), "--at", at, "--addr", node.address, "--yes")
        assert [node.call("GET", key) for key in KEYS] == [b"%d" % value] * len(KEYS), self.archiver.output

    def events(self, kind: str) -> list[dict[str, Any]]:
        lines = [line for line in self.archiver.output.splitlines() if line.startswith("{")]
        return [each for each in map(json.loads, lines) if each["event"] == kind]


Follow = Callable[..., Followed]


@pytest.fixture(scope="module")
def target() -> Iterator[Cluster]:
    with Cluster(shards=1, replicas=0, config={"cache": "no"}) as cluster:  # whichever test comes first
        yield cluster


@pytest.fixture
def follow(target: Cluster, ctl: Any, tmp_path: Path) -> Iterator[Follow]:
    """Starts a cluster and its archiver, and sets all keys to 1."""

    def start(*options: str, shards: int = 1, replicas: int = 0, server: str = "shoal") -> Followed:
        cluster = stack.enter_context(
            Cluster(shards=shards, replicas=replicas, config=CONFIG, server=server_program(server))
        )
        archiver = Archiver(tmp_path / "backups", "--json", "--addr", cluster.nodes[0].address, *options)
        followed = Followed(cluster, stack.enter_context(archiver), target, ctl)
        wait_until(lambda: followed.events("backup"))
        followed.write()
        return followed

    with ExitStack() as stack:
        yield start


def info(node: Server) -> dict[str, Any]:
    with redis_client(node) as client:
        return client.info()


def wait_for_replica(replica: Server, primary: Server) -> None:
    goal = info(primary)
    wait_until(lambda: info(replica)["master_replid"] == goal["master_replid"])
    wait_until(lambda: info(replica)["master_repl_offset"] >= goal["master_repl_offset"])


def take_over(replica: Server) -> None:
    replica.call("CLUSTER", "FAILOVER", "TAKEOVER")
    wait_until(lambda: info(replica)["role"] == "master")


@pytest.mark.guarantee
def test_planned_failovers_and_restarts_of_the_archiver_need_no_snapshot(follow: Follow) -> None:
    """A primary that restarts from its AOF has a new replication ID, so that does need one."""
    it = follow(replicas=1)
    primary = it.cluster.failover(it.cluster.nodes[0])
    it.write()
    it.expect(2)
    it.archiver.kill()
    it.write()
    it.archiver.start()
    it.expect(3)
    assert not it.events("snapshot")
    it.cluster.nodes[0].kill()
    primary.restart()
    it.cluster.heal()
    it.write()
    it.expect(4)
    assert len(it.events("backup")) == 1


@pytest.mark.cache_mode
def test_a_primary_that_restarts_from_its_rdb_needs_no_snapshot(follow: Follow) -> None:
    it = follow()
    it.expect(1)
    it.cluster.nodes[0].restart()
    it.cluster.heal()
    it.write()
    it.expect(2)
    assert len(it.events("backup")) == 1
    assert not it.events("snapshot")


@pytest.mark.slow
def test_writes_that_a_failover_loses_exist_only_before_it(follow: Follow) -> None:
    it = follow(replicas=1)
    primary, replica = it.cluster.nodes
    wait_for_replica(replica, primary)
    replica.pause()
    primary.call("CLIENT", "KILL", "TYPE", "replica")
    it.write(primary)
    before = it.archiver.moment()
    primary.pause()
    replica.resume()
    take_over(replica)
    it.expect(1)
    it.expect(2, before)
    assert not it.events("snapshot")


@pytest.mark.slow
def test_a_flush_that_a_failover_has_lost_is_not_offered(follow: Follow) -> None:
    it = follow(replicas=1)
    primary, replica = it.cluster.nodes
    wait_for_replica(replica, primary)
    replica.pause()
    primary.call("CLIENT", "KILL", "TYPE", "replica")
    primary.call("FLUSHDB")
    it.archiver.moment()
    primary.pause()
    replica.resume()
    take_over(replica)
    it.write(replica)
    it.archiver.moment()
    replica.call("FLUSHALL")
    it.archiver.moment()
    [node] = it.target.nodes
    node.call("FLUSHALL")
    said = it.ctl("restore", str(it.archiver.folder), "--before-flush", "--addr", node.address, "--yes")
    assert "FLUSHALL" in said
    assert "FLUSHDB" not in said
    assert [node.call("GET", key) for key in KEYS] == [b"2"] * len(KEYS)


def test_missed_writes_are_a_gap_that_a_snapshot_closes(follow: Follow) -> None:
    it = follow(replicas=1)
    first, second = it.cluster.nodes
    with standing_still(it.archiver.process.pid):
        for node in (second, first):  # the stream in between is never seen
            it.cluster.failover(node)
            it.write()
    it.expect(3)
    it.archiver.kill()
    it.write()
    first.call("SET", "larger than the backlog", b"x" * (3 << 20))
    it.archiver.start()
    it.expect(4)
    assert len(it.events("snapshot")) == 2
    assert sum("were missed" in each["reason"] for each in it.events("gap")) == 2


@pytest.mark.slow
def test_a_moment_at_which_shards_swap_slots_has_all_keys(follow: Follow) -> None:
    it = follow(shards=2)
    first, second = it.cluster.nodes
    for key, source, goal in (("{b}1", first, second), ("{a}1", second, first)):
        goal.call("CLUSTER", "SETSLOT", key_slot(key.encode()), "IMPORTING", source.node_id)
        source.call("CLUSTER", "SETSLOT", key_slot(key.encode()), "MIGRATING", goal.node_id)
        source.call("MIGRATE", goal.host, goal.port, key, 0, 60_000)
    it.expect(1)


@pytest.mark.slow
@pytest.mark.parametrize("server", ["shoal", *PEERS])
def test_it_outlives_its_only_seed(follow: Follow, server: str) -> None:
    it = follow(server=server)
    [seed] = it.cluster.nodes
    added = it.cluster.join(it.cluster.start_node())
    wait_until(lambda: any(it.archiver.folder.glob("changes/resync-*.rdb")), "the empty shard is archived")
    slot = str(key_slot(b"a"))
    it.ctl("reshard", "--slot", slot, "--to", added.address, "--no-atomic", "--addr", seed.address, "--yes")
    it.write()
    it.ctl("remove-node", seed.address, "--addr", added.address, "--yes")
    it.write(added)
    it.expect(3)
    assert not it.events("snapshot")


@pytest.mark.slow
@pytest.mark.parametrize("server", slow_after(1, ["shoal", *PEERS]))
def test_its_link_is_not_taken_for_a_replica(follow: Follow, server: str) -> None:
    it = follow(replicas=1, server=server)
    primary, replica = it.cluster.nodes
    client = raw_client(primary)
    client.call("SET", "most of the backlog", b"x" * 900_000)
    assert client.call("WAIT", 2, 1500) < 2
    assert ":0 " not in it.ctl("check", "--addr", primary.address, status=None)
    primary.call("CONFIG", "SET", "min-replicas-to-write", 1)
    wait_until(lambda: info(primary)["min_slaves_good_slaves"] == 1)
    it.write()
    it.expect(2)
    replica.kill()
    wait_until(lambda: info(primary)["min_slaves_good_slaves"] == 0)
    primary.call("CONFIG", "SET", "min-replicas-to-write", 0)
    it.write(primary)
    it.archiver.moment()
    with pytest.raises(EOFError):
        client.call("SHUTDOWN")


@pytest.mark.slow
def test_a_frozen_archiver_does_not_delay_a_shutdown(follow: Follow) -> None:
    it = follow()
    with standing_still(it.archiver.process.pid):
        it.write()
        it.cluster.nodes[0].restart()
    assert "Waiting for replicas" not in it.cluster.nodes[0].log
    it.expect(2)


@pytest.mark.slow
def test_backups_come_from_replicas_and_are_tested_and_removed(follow: Follow) -> None:
    it = follow("--from-replicas", "--test-restore", "--every", "1s", "--keep-last", "1", replicas=1)
    [backup, *_] = wait_until(
        lambda: [each for each in it.events("backup") if each["removed"] and each["tested_keys"]]
    )
    assert [shard["source_role"] for shard in backup["shards"]] == ["replica"]
    it.write()
    assert it.archiver.stop() == 0
    it.expect(2, it.archiver.index().periods[-1].last_ms)


@pytest.mark.slow
def test_backups_go_on_after_an_installation_has_replaced_ctl(
    follow: Follow, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (installed := tmp_path / "installed").mkdir()
    monkeypatch.setenv("PYTHONPATH", str(installed))
    followed = follow("--every", "1s")
    (installed / "ctl.py").write_text("raise SystemExit('another version')")
    before = len(followed.events("backup"))
    wait_until(lambda: len(followed.events("backup")) > before + 1 or "failed" in followed.archiver.output)
    assert "failed" not in followed.archiver.output


@pytest.mark.slow
def test_a_setting_that_a_replay_depends_on_causes_a_backup(follow: Follow) -> None:
    it = follow()
    it.archiver.stop()
    it.cluster.nodes[0].call("CONFIG", "SET", "hll-sparse-max-bytes", 100)
    it.archiver.start()
    wait_until(lambda: len(it.events("backup")) == 2)


@pytest.mark.slow
def test_sigterm_puts_the_last_write_into_the_store(
    follow: Follow, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stored = f'"{tmp_path}/store/$BACKUP_NAME"'
    it = follow()
    it.archiver.stop()
    # The first backup is not in the store, as if its upload had been interrupted.
    store = ("--store-with", f'install -D "$BACKUP_FILE" {stored}')
    it.archiver = Archiver(it.archiver.folder, "--json", "--addr", it.cluster.nodes[0].address, *store)
    with it.archiver:
        wait_until(lambda: len(it.events("backup")) == 2)
        it.write()
        it.archiver.process.terminate()
        assert it.archiver.process.wait(TIMEOUT_S) == 0
    last_ms = it.archiver.index().periods[-1].last_ms
    it.archiver.folder.rename(tmp_path / "lost")
    monkeypatch.setenv("SHOAL_FETCH_WITH", f'cp {stored} "$BACKUP_FILE"')
    it.expect(2, last_ms)


@pytest.mark.slow
def test_a_full_disk_ends_it_and_the_next_run_continues(follow: Follow) -> None:
    it = follow()
    resource.prlimit(it.archiver.process.pid, resource.RLIMIT_FSIZE, (50_000, 50_000))
    it.cluster.nodes[0].call("SET", "large", random.randbytes(100_000))
    assert it.archiver.process.wait(TIMEOUT_S) == 1
    assert "file too large" in it.archiver.output
    refusal = it.ctl("archive", str(it.archiver.folder), "--addr", it.target.nodes[0].address, status=2)
    assert "the archive of another cluster" in refusal
    it.write()
    it.archiver.start()
    it.expect(2)


@pytest.mark.parametrize("command", ["psync", "replconf", "info", "cluster|nodes", "cluster|myid"])
def test_a_missing_permission_is_an_error(target: Cluster, ctl: Any, tmp_path: Path, command: str) -> None:
    [node] = target.nodes
    node.call("ACL", "SETUSER", "archiver", "on", ">secret", "+@all", f"-{command}")
    login = ("--addr", node.address, "--user", "archiver", "--password", "secret")
    assert "The user needs the commands" in ctl("archive", str(tmp_path / "b"), *login, status=None)
