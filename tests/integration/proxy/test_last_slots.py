"""A shard without slots may vanish, so it keeps its last ones while another shard needs its done marks."""

import re
import subprocess
import sys
from contextlib import contextmanager

import pytest

from ctl.changes.execute.journal import lock
from gossip.slots import SLOT_COUNT, key_slot
from programs import program
from seeded import slow_after
from shoal.testing import Error
from waiting import TIMEOUT_S, wait_until

from .durable import durable, field, stat
from .test_atomic_commit import ALL, PATIENT, Transfer, other_tag


@pytest.fixture
def transfer(free_port):
    """The last shard has two slots. It has run its part, and the first one stands still before its own."""
    with durable(free_port, **PATIENT) as cluster:
        transfer, setup = Transfer(cluster), cluster.setup
        transfer.slots = sorted(map(setup.slot_of, (transfer.last_key, other_tag(transfer.last))))
        owned = range(5461) if transfer.last_key == "b" else range(10923, SLOT_COUNT)
        setup.reshard({*owned, key_slot(lock.KEY)} - {*transfer.slots}, to=transfer.bystander)
        transfer.inherited()
        transfer.first.restart()
        cluster.wait_until_in_sync(transfer.first)
        transfer.first_replica.call("CLIENT", "PAUSE", 600_000, "WRITE")
        transfer.resume()
        yield transfer


def outcome(transfer):
    """With a short node timeout, a shard that has vanished soon counts as knowing nothing."""
    transfer.first_replica.call("CLIENT", "UNPAUSE")
    transfer.first_replica.call("CONFIG", "SET", "cluster-node-timeout", 5000)
    return transfer.outcome()


def ctl_reshard(transfer):
    source, target = transfer.last.address, transfer.bystander.address
    options = f"--addr {target} --from {source} --to {target} --slots 2 --no-atomic --yes"
    return [sys.executable, "-m", "ctl.cli", "cluster", "reshard", *options.split()]


def redis_cli_reshard(transfer):
    source, target = transfer.last, transfer.bystander
    options = f"--cluster-from {source.node_id} --cluster-to {target.node_id} --cluster-slots 2 --cluster-yes"
    return [program("redis-cli"), "--cluster", "reshard", target.address, *options.split()]


@contextmanager
def running(command, home):
    with subprocess.Popen(command, cwd=home, stdin=subprocess.DEVNULL) as process:
        try:
            yield process
        finally:
            process.kill()


@pytest.mark.slow
@pytest.mark.parametrize(
    "tool", [ctl_reshard, pytest.param(redis_cli_reshard, marks=pytest.mark.needs("redis-cli"))]
)
def test_a_move_key_by_key_waits_for_the_marks(transfer, tool, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    source = transfer.last

    def is_held():
        return re.search(rb" flags=\w*b.* cmd=cluster\|getkeysinslot", source.call("CLIENT", "LIST"))

    with running(tool(transfer), tmp_path) as process:
        wait_until(lambda: process.poll() is not None or is_held(), not_yet=Error)
        assert outcome(transfer) == ALL
        assert process.wait(TIMEOUT_S) == 0
    wait_until(lambda: field(source, "role") == "slave", "the shard has given its last slot away")
    transfer.cluster.wait_until_forgotten()


def test_a_shard_with_a_needed_mark_neither_reports_its_last_slots_empty_nor_leaves(transfer):
    source, target = transfer.last, transfer.bystander
    admin = transfer.cluster.direct(source)
    for slot in transfer.slots:
        target.call("CLUSTER", "SETSLOT", slot, "IMPORTING", source.node_id)
        source.call("CLUSTER", "SETSLOT", slot, "MIGRATING", target.node_id)
        keys = source.call("CLUSTER", "GETKEYSINSLOT", slot, 10)
        source.call("MIGRATE", "127.0.0.1", target.port, "", 0, 60_000, "KEYS", *keys)
    listing = ("CLUSTER", "GETKEYSINSLOT", transfer.slots[0], 10)
    assert admin.pipeline(("MULTI",), listing, ("EXEC",))[-1][0].startswith("-TRYAGAIN")
    admin.ask("CONFIG", "SET", "repl-timeout", 2)
    assert admin.ask(*listing) == "-TRYAGAIN A transaction across shards is undecided"
    assert "without assigned slots" in admin.ask("CLUSTER", "REPLICATE", target.node_id)
    assert "Can't reset a voter" in admin.ask("CLUSTER", "RESET")
    assert outcome(transfer) == ALL
    wait_until(lambda: admin.ask(*listing) == [])


@pytest.mark.parametrize("follows", slow_after(1, [True, False]), ids=["for another", "for none"])
def test_replicas_that_leave_their_shards_take_no_part_and_no_mark_along(transfer, follows):
    holders = {transfer.first: "prepared_transactions", transfer.last_replica: "remembered_transactions"}
    for node, name in holders.items():
        assert stat(node, name) == 1
        node.call("CLUSTER", "REPLICATE", *[transfer.bystander.node_id] if follows else ["NO", "ONE"])
    assert outcome(transfer) == ALL
    transfer.cluster.wait_until_forgotten()
    for node in holders:
        wait_until(lambda node=node: node.call("DBSIZE") == follows * transfer.bystander.call("DBSIZE"))
