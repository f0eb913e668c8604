"""A replica takes over, and does not know of a slot that its primary has just got."""

import pytest

from gossip.admin import FailoverMode, SlotAction
from gossip.effects import SlotsLost
from gossip.messages import Ping, Update
from gossip.ownership.split_shard import WAIT_TIMEOUTS
from gossip.slots import SlotSet
from gossip.testing.chaos import NODE_TIMEOUT_MS, play
from gossip.testing.instant import SETTINGS, InstantCluster, Resident

SLOT = 0  # of the first primary
TIMEOUT_MS = SETTINGS.node_timeout_ms


def import_unheard(cluster: InstantCluster, source: Resident, target: Resident) -> None:
    """The target finishes an import while it is cut off, and stays cut off."""
    cluster.order(target, target.core.set_slot, SLOT, SlotAction.IMPORTING, source.id)
    cluster.order(source, source.core.set_slot, SLOT, SlotAction.MIGRATING, target.id)
    cluster.isolate(target)
    cluster.order(target, target.core.set_slot, SLOT, SlotAction.NODE, target.id)


@pytest.mark.parametrize("restarts", [False, True])
def test_the_old_primary_leaves_the_shard_and_deletes_its_stale_keys(
    cluster: InstantCluster, restarts: bool
) -> None:
    a, b, _, _, of_b, _ = cluster.cluster(3, 1)
    before, shard_id = b.me.slots, b.me.shard_id
    import_unheard(cluster, a, b)
    cluster.until(lambda: of_b.me.slots == before, 10_000)
    cluster.heal()
    if restarts:
        cluster.kill(b)
        cluster.run(2 * TIMEOUT_MS)
        b = cluster.restart(b)
    b.host.keys = {SLOT: 1, before.last(): 1}
    cluster.until(lambda: b.me.shard_id != shard_id, 10_000)
    cluster.run(TIMEOUT_MS)
    assert SlotSet.joined(each.slots for each in b.effects(SlotsLost)) == before
    assert before.last() in b.core.state.given, "or its old files would bring the keys back"
    for node in cluster.residents:
        assert (node.sees(b).slots, node.sees(b).shard_id) == (SlotSet([SLOT]), b.me.shard_id)
        assert (node.sees(of_b).slots, node.sees(of_b).shard_id) == (before, shard_id)


def test_the_old_primary_may_hear_of_its_successor_from_another_node(cluster: InstantCluster) -> None:
    a, b, c, _, of_b, _ = cluster.cluster(3, 1)
    before, shard_id = b.me.slots, b.me.shard_id
    import_unheard(cluster, a, b)
    cluster.heal()
    cluster.isolate(of_b)
    cluster.say(c, b, Update(c.header(), of_b.id, b.me.config_epoch + 1, before))
    cluster.until(lambda: b.me.shard_id != shard_id, 10_000)


def test_a_primary_that_is_cut_off_stays_in_the_shard(cluster: InstantCluster) -> None:
    """Its last slots may have moved too."""
    _, b, c, _, of_b, _ = cluster.cluster(3, 1)
    kept, shard_id = b.me.slots.last(), b.me.shard_id
    b.host.keys = {kept - 1: 1}
    cluster.say(c, b, Update(c.header(), of_b.id, 9, b.me.slots - SlotSet([kept])))
    cluster.isolate(b)
    cluster.run(5 * TIMEOUT_MS)
    assert (b.me.slots, b.me.shard_id) == (SlotSet([kept]), shard_id)
    assert not any(kept - 1 in each.slots for each in b.effects(SlotsLost))


def test_without_replica_migration_a_successor_with_more_slots_is_followed(cluster: InstantCluster) -> None:
    a, b, _, _, of_b, _ = cluster.cluster(3, 1, SETTINGS.replace(allow_replica_migration=False))
    cluster.kill(b)
    cluster.until(lambda: of_b.me.is_primary, 10_000)
    for node in (of_b, a):
        action, peer = (SlotAction.MIGRATING, of_b) if node is a else (SlotAction.IMPORTING, a)
        cluster.order(node, node.core.set_slot, SLOT, action, peer.id)
    cluster.order(of_b, of_b.core.set_slot, SLOT, SlotAction.NODE, of_b.id)
    b = cluster.restart(b)
    cluster.until(lambda: b.me.primary is b.sees(of_b), 10_000)


@pytest.mark.parametrize("successor_first", [False, True])
def test_without_replica_migration_a_successor_with_fewer_slots_is_followed(
    cluster: InstantCluster, successor_first: bool
) -> None:
    a, b, c, _, of_b, _ = cluster.cluster(3, 1, SETTINGS.replace(allow_replica_migration=False))
    moved = SlotSet([b.me.slots.last()])
    b.host.keys = {moved.last(): 1}
    updates = [
        Update(c.header(), of_b.id, 9, b.me.slots - moved),
        Update(c.header(), a.id, 10, a.me.slots | moved),
    ]
    for update in updates if successor_first else reversed(updates):
        cluster.say(c, b, update)
    assert b.me.primary is b.sees(of_b)


def test_a_primary_that_leaves_the_shard_deletes_the_keys_of_slots_that_moved_on(
    cluster: InstantCluster,
) -> None:
    a, b, c, _, of_b, _ = cluster.cluster(3, 1)
    moved, shard_id = SlotSet([b.me.slots.last()]), b.me.shard_id
    import_unheard(cluster, a, b)
    b.host.keys = {SLOT: 1, moved.last(): 1}
    cluster.until(lambda: of_b.me.is_primary, 10_000)
    cluster.order(c, c.core.take_slots, moved, 0)
    cluster.heal()
    cluster.until(lambda: b.me.shard_id != shard_id, 10_000)
    deleted = SlotSet.joined(each.slots for each in b.effects(SlotsLost))
    assert moved.last() in deleted
    assert SLOT not in deleted


def test_a_former_successor_does_not_win_slots_back_with_an_equal_epoch(cluster: InstantCluster) -> None:
    """Both would give up their slots to each other."""
    a, b, _, _, of_b, _ = cluster.cluster(3, 1)
    before = b.me.slots
    cluster.order(of_b, of_b.core.failover, FailoverMode.TAKEOVER)
    cluster.order(a, a.core.bump_epoch)
    import_unheard(cluster, a, of_b)
    cluster.order(b, b.core.failover, FailoverMode.TAKEOVER)
    assert b.me.config_epoch == of_b.me.config_epoch
    cluster.heal()
    cluster.say(of_b, b, of_b.sent(Ping)[-1])
    assert b.me.slots == before


def test_random_faults_that_split_a_shard_leave_every_primary_its_own_id() -> None:
    cluster = play(20_080, 6, 1, chaos_ms=25_000, moves=True)
    cluster.advance(WAIT_TIMEOUTS * NODE_TIMEOUT_MS)
    shard_ids = [core.state.me.shard_id for core in cluster.cores() if core.state.me.is_primary]
    assert len(set(shard_ids)) == len(shard_ids) == 4
