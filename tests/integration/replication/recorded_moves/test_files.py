"""An open slot is on disk before anything depends on it."""

from contextlib import suppress
from pathlib import Path
from shutil import copytree, rmtree
from time import monotonic

import pytest

from durable_moves import SLOT, eventually, follow, open_slot, set_voters
from seeded import slow_after
from shoal.testing import Cluster, Error, Server
from waiting import TIMEOUT_S, wait_until
from whole_cluster.connection import Connection


def draft_of_nodes_conf(node: Server) -> Path:
    return node.directory / f"nodes.conf.{node.pid}.tmp"


def test_an_open_slot_is_synced_before_a_write_depends_on_it(cluster: Cluster) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,) = cluster.replicas_of("a")
    for node in (target, replica):
        node.call("CONFIG", "SET", "appendfsync", "no", "min-replicas-acknowledge-timeout", 60_000)
    for slot, node in enumerate((target, replica)):
        target.call("SET", "a", 1)
        node.call("DEBUG", "FAULT", "SLOW-SYNC", 150, 600_000)
        started_s = monotonic()
        target.call("CLUSTER", "SETSLOT", slot, "IMPORTING", source.node_id)
        target.call("SET", "a", 1)
        assert monotonic() - started_s >= 0.15
        node.call("DEBUG", "FAULT", "HEAL")


def test_a_replica_syncs_an_open_slot_that_arrives_with_a_write(cluster: Cluster) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,) = cluster.replicas_of("a")
    for node in (target, replica):
        node.call("CONFIG", "SET", "appendfsync", "no", "min-replicas-acknowledge-timeout", 60_000)
    replica.call("DEBUG", "FAULT", "SLOW-SYNC", 300, 600_000)
    with Connection(target.port, None, {}, TIMEOUT_S) as connection:
        for slot in range(4):
            for _ in range(3):  # until the replica has nothing else to do
                connection.call("SET", "a", 1)
            started_s = monotonic()
            connection.ask([("CLUSTER", "SETSLOT", slot, "IMPORTING", source.node_id), ("SET", "a", 1)])
            assert monotonic() - started_s >= 0.3


def test_a_replica_that_cannot_save_an_open_slot_confirms_nothing(cluster: Cluster) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,) = cluster.replicas_of("b")
    set_voters(cluster, [source, target, *cluster.replicas_of("a")])
    source.call("INCR", "f")
    draft_of_nodes_conf(replica).mkdir()
    with Connection(source.port, None, {}, TIMEOUT_S) as connection:
        replies = connection.exchange(
            ("CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.node_id), ("INCR", "f")
        )
    assert [reply.split()[0] for reply in replies] == [b"-TRYAGAIN", b"-UNCONFIRMED"]
    assert "cannot persist its cluster state" in replica.log


def test_no_position_on_disk_is_past_a_slot_that_is_not_saved(cluster: Cluster) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    for node, action, peer, request in (
        (source, "MIGRATING", target, ("SET", "f", "later")),
        (target, "IMPORTING", source, ("SAVE",)),
    ):
        node.call("CONFIG", "SET", "appendfsync", "no")
        node.call("DEBUG", "FAULT", "SLOW-SYNC", 60_000, 600_000)
        with Connection(node.port, None, {}, TIMEOUT_S) as connection:
            connection.send(("CLUSTER", "SETSLOT", SLOT, action, peer.node_id), request)
            wait_until(draft_of_nodes_conf(node).exists)
            node.kill()
        assert not any(b"later" in file.read_bytes() for file in node.directory.rglob("*.aof"))
        assert not (node.directory / "dump.rdb").exists()


@pytest.mark.parametrize("files", slow_after(1, ["lost", "kept"]))
def test_no_write_depends_on_a_slot_that_only_its_source_has_opened(cluster: Cluster, files: str) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,) = cluster.replicas_of("b")
    set_voters(cluster, [replica, target, *cluster.replicas_of("a")])
    replica.call("DEBUG", "FAULT", "CUT-OFF", 600_000, source.address)
    written = None
    with suppress(Error):
        open_slot(source, target)
    with suppress(Error):
        written = b"%d" % follow(source, target, "INCR", "{b}new")
    source.kill()
    if files == "lost":
        rmtree(source.directory / "appendonlydir")
    source.restart()
    replica.call("DEBUG", "FAULT", "HEAL")
    assert eventually(lambda: [follow(cluster.primary_of("b"), target, "GET", "{b}new")]) == [written]


def test_files_from_before_a_slot_was_opened_count_as_older(cluster: Cluster, tmp_path: Path) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,) = cluster.replicas_of("b")
    set_voters(cluster, [replica, target, *cluster.replicas_of("a")])
    eventually(lambda: source.call("INCR", "b"))
    copytree(source.directory, tmp_path / "old")
    open_slot(source, target)
    assert follow(source, target, "INCR", "{b}new") == 1
    for node in (source, replica):
        node.kill()
    copytree(tmp_path / "old", source.directory, dirs_exist_ok=True)
    for node in (source, replica):
        node.restart()
    assert eventually(lambda: [follow(cluster.primary_of("b"), target, "GET", "{b}new")]) == [b"1"]
