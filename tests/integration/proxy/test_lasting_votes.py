"""A shard acts only on what the others cannot lose, and keeps what they still need (node/proxy/commit)."""

from gossip.slots import key_slot
from node.proxy.commit import entries
from preloaded import DISK, cut_power, preloaded
from waiting import wait_until

from .durable import durable, field, stat
from .test_atomic_commit import ALL, PATIENT, Transfer, other_tag
from .test_transactions import ON


def has_mark(node):
    return stat(node, "remembered_transactions")


def questions_taken(node):
    """A leader logs an empty entry for each new question, before it answers."""
    files = node.directory.glob("appendonlydir/*.incr.aof")
    return sum(file.read_bytes().count(entries.ended([]) + b"\r\n") for file in files)


def test_a_part_waits_until_no_power_cut_can_undo_the_other(start_cluster, tmp_path, monkeypatch):
    """Neither the shard's vote nor its answer on the bus may precede its sync."""
    monkeypatch.setenv("LD_PRELOAD", preloaded(DISK, tmp_path))
    cluster = start_cluster(*ON)
    unsynced, other = cluster.nodes[0], cluster.nodes[2]
    client = cluster.connect(1, ("SET", "a", 0), ("SET", "b", 0), ("MULTI",), ("INCR", "a"), ("INCR", "b"))
    (gate := unsynced.directory / "gate").touch()
    client.post(("EXEC",))
    wait_until(lambda: questions_taken(unsynced), "the other shard has asked")
    wait_until(lambda: has_mark(unsynced) or has_mark(other), "this one has run its part, in memory")
    assert not has_mark(other)
    unsynced.kill()
    assert client.next().startswith("-UNCONFIRMED")
    cut_power(unsynced.directory)
    gate.unlink()
    unsynced.restart()
    reader = cluster.connect(1)
    values = wait_until(lambda: isinstance(found := reader.ask("MGET", "a", "b"), list) and found)
    assert values == [b"0", b"0"]


def test_a_mark_stays_while_another_shard_cannot_run_its_part(free_port):
    """That shard sees the cluster as down. It goes on asking, and would take *unknown* for an abort."""
    with durable(free_port, **PATIENT, cluster_require_full_coverage="yes") as cluster:
        transfer = Transfer(cluster)
        owner, spare_slot = transfer.first_replica, key_slot(other_tag(transfer.first).encode())
        transfer.inherited()
        owner.call("CLUSTER", "DELSLOTS", spare_slot)
        wait_until(lambda: field(owner, "cluster_state") == "fail")
        before = questions_taken(owner)
        transfer.resume()
        wait_until(
            lambda: questions_taken(owner) > before + 1 or not has_mark(transfer.last),
            "the last shard has taken an answer",
        )
        assert has_mark(transfer.last)
        assert stat(owner, "undecided_transactions")
        owner.call("CLUSTER", "ADDSLOTS", spare_slot)
        assert transfer.outcome() == ALL
