"""A failover on one side of a slot that is half moved: what the successor knows, and what the other side
makes of it. Valkey 8's rules; `gossip.ownership.claims`, `gossip.admin`.
"""

from random import Random

import pytest

from gossip import nodes_conf
from gossip.admin import FailoverMode, SlotAction
from gossip.effects import OldKeysFound, Persist, SlotsLost
from gossip.errors import ClusterError
from gossip.messages import MessageType, Ping
from gossip.slots import SlotSet
from gossip.testing.instant import SETTINGS, InstantCluster, Resident

SLOT = 0  # of a


def claim(cluster: InstantCluster, claimer: Resident, receiver: Resident, slots: SlotSet, epoch: int) -> None:
    """Let a node claim exactly these slots, as a primary, under this epoch in one heartbeat."""
    header = claimer.header()._replace(slots=slots, config_epoch=epoch, replica_of="")
    header = header._replace(current_epoch=max(header.current_epoch, epoch))
    cluster.say(claimer, receiver, Ping(header, MessageType.PONG))


def open_slot(cluster: InstantCluster, a: Resident, b: Resident, *replicas: Resident) -> None:
    """SLOT is on its way from a to b; `replicas` have received that in their replication streams."""
    cluster.order(b, b.core.set_slot, SLOT, SlotAction.IMPORTING, a.id)
    cluster.order(a, a.core.set_slot, SLOT, SlotAction.MIGRATING, b.id)
    for replica in replicas:
        if replica.me.primary is replica.sees(a):
            propagate(cluster, replica, SlotAction.MIGRATING, b.id)
        else:
            propagate(cluster, replica, SlotAction.IMPORTING, a.id)


def propagate(cluster: InstantCluster, replica: Resident, action: SlotAction, node_id: str) -> None:
    """What comes to a replica in its primary's stream."""
    replica.core.set_slot(SLOT, action, node_id, cluster.now_ms, told=True)
    cluster.carry_out(replica)


def test_a_replica_accepts_setslot_only_from_its_primary(cluster: InstantCluster) -> None:
    a, b, of_a, of_b = cluster.cluster(2, 1)
    with pytest.raises(ClusterError, match="Please use SETSLOT only with masters"):
        of_a.core.set_slot(SLOT, SlotAction.MIGRATING, b.id, cluster.now_ms)
    propagate(cluster, of_a, SlotAction.MIGRATING, b.id)
    propagate(cluster, of_b, SlotAction.IMPORTING, a.id)
    assert of_a.core.state.migrating == {SLOT: of_a.sees(b)}
    assert of_b.core.state.importing == {SLOT: of_b.sees(a)}
    propagate(cluster, of_a, SlotAction.STABLE, "")
    assert not of_a.core.state.migrating


def test_a_replica_does_not_announce_a_propagated_slot_owner(cluster: InstantCluster) -> None:
    """The new epoch, and the news, are its primary's business, which comes next."""
    a, b, _of_a, of_b = cluster.cluster(2, 1)
    open_slot(cluster, a, b, of_b)
    epoch, sent = of_b.core.state.current_epoch, len(of_b.sent(Ping))
    propagate(cluster, of_b, SlotAction.NODE, b.id)
    assert SLOT in of_b.sees(b).slots
    assert not of_b.core.state.importing
    assert of_b.core.state.current_epoch == epoch
    assert len(of_b.sent(Ping)) == sent


def test_a_successor_continues_open_migrations(cluster: InstantCluster) -> None:
    a, b, of_a, of_b = cluster.cluster(2, 1)
    open_slot(cluster, a, b, of_a, of_b)
    cluster.order(of_a, of_a.core.failover, FailoverMode.FORCE)
    cluster.until(lambda: of_a.me.is_primary, 5_000)
    assert of_a.core.state.migrating == {SLOT: of_a.sees(b)}
    assert not a.core.state.migrating


def test_the_target_accepts_the_successor_of_the_source(cluster: InstantCluster) -> None:
    """Else it would take the dead node for the slot's owner, and the slot for one that is not served."""
    a, b, of_a, _ = cluster.cluster(2, 1)
    open_slot(cluster, a, b)
    claim(cluster, of_a, b, a.me.slots, 9)
    assert SLOT in b.sees(of_a).slots
    assert b.core.state.importing == {SLOT: b.sees(of_a)}
    assert b.logged("A failover occurred on the other side of open slot 0")
    assert Persist(fsync=True) in b.batches[-1]


def test_the_source_redirects_to_the_successor_of_the_target(cluster: InstantCluster) -> None:
    a, b, _, of_b = cluster.cluster(2, 1)
    open_slot(cluster, a, b)
    claim(cluster, of_b, a, b.me.slots, 9)
    assert a.core.state.migrating == {SLOT: a.sees(of_b)}


def test_an_unrelated_node_does_not_affect_an_open_slot(cluster: InstantCluster) -> None:
    """An operator moves it: only the shard of the other side may say something of it."""
    a, b, c = cluster.cluster(3)
    open_slot(cluster, a, b)
    claim(cluster, c, b, c.me.slots | SlotSet([SLOT]), 9)
    assert SLOT in b.sees(a).slots
    assert b.core.state.importing == {SLOT: b.sees(a)}
    claim(cluster, c, a, c.me.slots, 10)
    assert a.core.state.migrating == {SLOT: a.sees(b)}


def test_a_replica_that_missed_the_end_of_a_move_hears_of_it(cluster: InstantCluster) -> None:
    a, b, of_a, of_b = cluster.cluster(2, 1)
    open_slot(cluster, a, b, of_a, of_b)
    for replica in (of_a, of_b):
        claim(cluster, b, replica, b.me.slots | SlotSet([SLOT]), 9)
        assert SLOT in replica.sees(b).slots
        assert not replica.core.state.migrating
        assert not replica.core.state.importing


def test_a_sibling_keeps_propagated_slot_state(cluster: InstantCluster) -> None:
    """A replica of its shard's successor knows what is open, too, and could take over in turn."""
    a, b, *replicas = cluster.cluster(2, 2)
    first, second = (each for each in replicas if each.me.primary is each.sees(a))
    open_slot(cluster, a, b, first, second)
    claim(cluster, first, second, a.me.slots, 9)
    assert second.me.primary is second.sees(first)
    assert second.core.state.migrating == {SLOT: second.sees(b)}


def test_a_returning_node_follows_its_successor_not_the_last_slot_taker(cluster: InstantCluster) -> None:
    """While a was away its replica took over, and then a slot was moved to b."""
    a, b, of_a, _ = cluster.cluster(2, 1)
    mine = a.me.slots
    claim(cluster, of_a, a, mine - SlotSet([SLOT]), 9)
    assert a.me.slots == SlotSet([SLOT])
    claim(cluster, b, a, b.me.slots | SlotSet([SLOT]), 10)
    assert a.me.primary is a.sees(of_a)


# Slots that were taken


def take_slot(cluster: InstantCluster, a: Resident, b: Resident) -> None:
    """SLOT and its keys have left a for b, which owns it by an order that nobody else has heard of."""
    open_slot(cluster, a, b)
    cluster.isolate(b)
    cluster.order(b, b.core.set_slot, SLOT, SlotAction.NODE, b.id)
    cluster.run(10)
    cluster.heal()


def test_a_new_slot_is_defended_against_an_owner_with_an_unknown_epoch(cluster: InstantCluster) -> None:
    """Its keys are here. The old owner died before it was notified, and comes back with its old claim."""
    a, b, c = cluster.cluster(3)
    cluster.isolate(a)
    cluster.order(a, a.core.bump_epoch)
    cluster.order(a, a.core.bump_epoch)
    take_slot(cluster, a, b)
    assert a.me.config_epoch >= b.me.config_epoch
    cluster.kill(a)
    a = cluster.restart(a)
    cluster.until(lambda: a.core.ok and SLOT not in a.me.slots, 20_000)
    assert not b.effects(SlotsLost)
    assert all(SLOT in node.sees(b).slots for node in (a, b, c))


def test_a_new_slot_is_defended_against_the_old_owners_successor(cluster: InstantCluster) -> None:
    a, b, of_a, _ = cluster.cluster(2, 1)
    claimed = a.me.slots
    take_slot(cluster, a, b)
    claim(cluster, of_a, b, claimed, 9)
    assert SLOT in b.me.slots
    assert b.me.config_epoch == 10


def test_two_nodes_that_each_took_a_slot_from_the_other_come_to_an_end(cluster: InstantCluster) -> None:
    a, b, c = nodes = cluster.cluster(3)
    cluster.order(b, b.core.take_slots, SlotSet([SLOT]), 0)
    cluster.until(lambda: SLOT not in a.me.slots, 1_000)
    cluster.order(b, b.core.insist_on, SlotSet([SLOT]), a.me.node_id)
    a.host.keys, b.host.keys, deleted = {SLOT: 1}, {SLOT: 5}, a.effects(SlotsLost)
    cluster.order(a, a.core.set_slot, SLOT, SlotAction.IMPORTING, b.me.node_id)
    cluster.order(a, a.core.set_slot, SLOT, SlotAction.NODE, a.me.node_id)
    cluster.until(lambda: not a.core.state.taken and not b.core.state.taken, 10_000)
    (owner,) = [node for node in nodes if SLOT in node.me.slots]
    assert SLOT in c.sees(owner).slots
    assert c.core.state.current_epoch < 100
    assert (a.effects(SlotsLost), b.effects(SlotsLost)) == (deleted, [])


def test_a_node_that_released_a_slot_may_regain_it(cluster: InstantCluster) -> None:
    a, b, _ = cluster.cluster(3)
    claimed = a.me.slots
    take_slot(cluster, a, b)
    assert b.core.state.taken == {b.sees(a): SlotSet([SLOT])}
    claim(cluster, a, b, claimed - SlotSet([SLOT]), a.me.config_epoch)
    assert not b.core.state.taken
    claim(cluster, a, b, claimed, 9)
    assert SLOT not in b.me.slots


def test_a_slot_migrating_back_is_not_defended(cluster: InstantCluster) -> None:
    a, b, _ = cluster.cluster(3)
    claimed = a.me.slots
    take_slot(cluster, a, b)
    cluster.order(b, b.core.set_slot, SLOT, SlotAction.MIGRATING, a.id)
    claim(cluster, a, b, claimed, 9)
    assert SLOT not in b.me.slots


def test_a_granted_slot_is_not_defended(cluster: InstantCluster) -> None:
    """By an atomic migration back, before the old owner was heard without it."""
    a, b, _ = cluster.cluster(3)
    slots = SlotSet([SLOT])
    take_slot(cluster, a, b)
    assert b.core.state.taken
    b.core.hold_epoch(slots)
    cluster.order(a, a.core.take_slots, slots, b.me.config_epoch)
    cluster.run(10)
    assert SLOT not in b.me.slots


def test_a_replica_that_takes_over_gets_what_was_once_moved_from_it(cluster: InstantCluster) -> None:
    """The old owner has joined our shard since, and has been made its primary."""
    _, b, _, of_b = cluster.cluster(2, 1)
    b.core.state.take_from(SlotSet([min(b.me.slots)]), b.sees(of_b))
    claim(cluster, of_b, b, b.me.slots, 9)
    assert not b.me.slots


def test_a_partitioned_node_does_not_defend_a_slot(cluster: InstantCluster) -> None:
    """It may have been replaced, and an epoch of its own would take all its slots from its successor."""
    a, b, _ = cluster.cluster(3)
    claimed = a.me.slots
    take_slot(cluster, a, b)
    b.core.woke_up(cluster.now_ms + 10 * SETTINGS.node_timeout_ms)
    claim(cluster, a, b, claimed, 9)
    assert SLOT not in b.me.slots


def start_again(cluster: InstantCluster, node: Resident, *, keys: int = 5) -> Resident:
    """It was killed, and finds so many keys of SLOT in its files."""
    again = cluster.restart(node)
    again.host.keys = {SLOT: keys}
    cluster.order(again, again.core.adopt_keys, SlotSet([SLOT] if keys else []))
    return again


def test_after_a_restart_a_slot_that_was_taken_is_taken_back(cluster: InstantCluster) -> None:
    """All were killed before the old owner was told to let go, and its claim is greater than any we knew.
    Until we are certain that nobody has replaced us it may have the slot, but not the keys.
    """
    a, b, c = cluster.cluster(3)
    cluster.isolate(a)
    cluster.order(a, a.core.keep_slots)
    take_slot(cluster, a, b)
    cluster.isolate(a)
    cluster.kill(b)
    cluster.kill(c)
    cluster.heal()
    a = start_again(cluster, a, keys=0)
    b = start_again(cluster, b)
    c = cluster.restart(c)
    cluster.until(lambda: SLOT in c.sees(a).slots, 20_000)
    assert SLOT not in b.me.slots
    cluster.until(lambda: b.core.ok and SLOT not in a.me.slots, 20_000)
    assert all(SLOT in node.sees(b).slots for node in (a, b, c))
    assert not b.effects(SlotsLost)
    assert b.logged("Taking back slots 0")
    cluster.run(5_000)
    assert not b.core.state.taken


def test_a_slot_without_keys_is_not_worth_a_dispute(cluster: InstantCluster) -> None:
    """The files of where it came from may have some. Once that one lets go of it, it must not be nobody's."""
    a, b, _ = cluster.cluster(3)
    cluster.isolate(a)
    cluster.order(a, a.core.keep_slots)
    take_slot(cluster, a, b)
    b = start_again(cluster, b, keys=0)
    cluster.until(lambda: b.core.ok, 20_000)
    cluster.run(5_000)
    assert SLOT in a.me.slots
    assert SLOT not in b.me.slots
    cluster.order(a, a.core.set_slot, SLOT, SlotAction.NODE, b.id)
    cluster.until(lambda: SLOT in b.me.slots, 5_000)


def test_a_partitioned_node_regains_the_slot_unless_it_was_replaced(cluster: InstantCluster) -> None:
    a, b, _ = cluster.cluster(3)
    claimed = a.me.slots
    take_slot(cluster, a, b)
    b.host.keys = {SLOT: 5}
    b.core.woke_up(cluster.now_ms + 10 * SETTINGS.node_timeout_ms)
    claim(cluster, a, b, claimed, 9)
    assert b.logged("Slots 0 were moved here, but stay with their previous owner")
    cluster.until(lambda: SLOT in b.me.slots, 20_000)
    assert not b.effects(SlotsLost)


def test_the_successor_of_a_slots_taker_defends_it(cluster: InstantCluster) -> None:
    """The new owner dies before its old one is heard, which comes back with a greater claim."""
    a, b, c, _, of_b, _ = cluster.cluster(3, 1)
    open_slot(cluster, a, b, of_b)
    cluster.isolate(a)
    cluster.order(a, a.core.keep_slots)
    propagate(cluster, of_b, SlotAction.NODE, b.id)
    cluster.order(b, b.core.set_slot, SLOT, SlotAction.NODE, b.id)
    cluster.kill(b)
    of_b.host.keys = {SLOT: 5}
    cluster.heal()
    claim(cluster, a, of_b, a.me.slots, a.me.config_epoch)
    assert SLOT in of_b.sees(a).slots
    cluster.until(lambda: of_b.me.is_primary and SLOT not in a.me.slots, 20_000)
    assert SLOT in of_b.me.slots
    assert SLOT in c.sees(of_b).slots


def test_a_replica_forgets_slots_that_its_primary_released(cluster: InstantCluster) -> None:
    """It may have been away when the slot went back."""
    a, b, _, of_b = cluster.cluster(2, 1)
    open_slot(cluster, a, b, of_b)
    propagate(cluster, of_b, SlotAction.NODE, b.id)
    cluster.run(1)
    assert of_b.core.state.taken == {of_b.sees(a): SlotSet([SLOT])}
    claim(cluster, a, of_b, a.me.slots, 9)
    claim(cluster, b, of_b, b.me.slots - SlotSet([SLOT]), b.me.config_epoch)
    assert not of_b.core.state.taken


# Keys that may be nowhere else


def test_a_claim_does_not_delete_keys(cluster: InstantCluster) -> None:
    """It says who serves a slot, not who has the keys. After a restart tools see them."""
    a, b, _ = cluster.cluster(3)
    a.host.keys = {0: 5, 7: 1}
    claim(cluster, b, a, b.me.slots | SlotSet([0, 1]), 9)
    assert a.effects(SlotsLost) == [SlotsLost(SlotSet([1]))]
    assert given(a) == SlotSet([1])
    assert a.logged("owns slots 0 now. Their keys stay here")
    again = cluster.restart(a)
    cluster.order(again, again.core.adopt_keys, SlotSet([0, 7]))
    assert not again.effects(SlotsLost)
    assert set(again.core.state.importing) == {0}


def test_keys_half_moved_are_not_deleted(cluster: InstantCluster) -> None:
    """The target was given the slot too early; what is left has no other copy."""
    a, b, _ = cluster.cluster(3)
    open_slot(cluster, a, b)
    a.host.keys = {SLOT: 5}
    cluster.order(b, b.core.set_slot, SLOT, SlotAction.NODE, b.id)
    assert SLOT not in a.me.slots
    assert not a.effects(SlotsLost)


def test_a_node_with_half_moved_keys_follows_no_other_shard(cluster: InstantCluster) -> None:
    """Its primary's data would replace them."""
    a, b, _, of_a, *_ = cluster.cluster(3, 1)
    a.host.keys = of_a.host.keys = {7: 1}
    mine = a.me.slots
    for node in (of_a, a):
        claim(cluster, b, node, b.me.slots | mine, 9)
    assert a.me.is_primary
    assert not a.me.slots
    assert of_a.me.primary is of_a.sees(a)


def test_a_replica_follows_when_its_primary_does(cluster: InstantCluster) -> None:
    """That has seen to it that no key is lost."""
    a, b, _, of_a, *_ = cluster.cluster(3, 1)
    of_a.host.keys = {7: 1}
    claim(cluster, b, of_a, b.me.slots | a.me.slots, 9)
    assert of_a.me.primary is of_a.sees(a)
    claim(cluster, b, a, b.me.slots | a.me.slots, 9)
    cluster.run(100)
    assert of_a.me.primary is of_a.sees(b)


def test_the_shards_successor_is_followed_regardless_of_local_keys(cluster: InstantCluster) -> None:
    """Nothing is deleted before: the successor's stream may go on where ours ended."""
    a, _, _, of_a, *_ = cluster.cluster(3, 1)
    a.host.keys = {0: 1, 7: 1}
    mine = a.me.slots
    claim(cluster, of_a, a, mine - SlotSet([0]), 9)
    claim(cluster, of_a, a, mine, 10)
    assert a.me.primary is a.sees(of_a)
    assert not any(lost.slots & SlotSet([0, 7]) for lost in a.effects(SlotsLost))


def test_the_node_receiving_the_keys_may_claim_the_slots(cluster: InstantCluster) -> None:
    """An atomic migration claims nothing before it has all keys. But after a restart nodes.conf may be an old
    one, and the slots may have come back since: the keys are compared.
    """
    a, b, c = cluster.cluster(3)
    slots = SlotSet([0, 1])
    a.host.keys = {0: 5, 1: 5, 7: 1}
    cluster.order(a, a.core.slots_begin_to_leave, slots, b.id)
    claim(cluster, c, a, c.me.slots | SlotSet([1]), 8)
    assert not a.effects(SlotsLost)
    a = cluster.restart(a)
    a.host.keys = {0: 5, 1: 5, 7: 1}
    cluster.run(10)
    claim(cluster, b, a, b.me.slots | slots, 9)
    assert a.effects(OldKeysFound) == [OldKeysFound(SlotSet([0]))]
    assert not a.effects(SlotsLost)
    assert not a.core.state.leaving


def test_the_node_that_received_our_keys_may_claim_the_slots(cluster: InstantCluster) -> None:
    a, b, _ = cluster.cluster(3)
    a.host.keys = {0: 5, 7: 1}
    cluster.order(a, a.core.slots_begin_to_leave, SlotSet([0]), b.id)
    claim(cluster, b, a, b.me.slots | SlotSet([0]), 9)
    assert a.effects(SlotsLost) == [SlotsLost(SlotSet([0]))]


def test_a_migration_that_has_ended_proves_nothing(cluster: InstantCluster) -> None:
    a, b, _ = cluster.cluster(3)
    a.host.keys = {0: 5, 1: 5}
    cluster.order(a, a.core.slots_begin_to_leave, SlotSet([0]), b.id)
    a.core.slots_stay(SlotSet([0]))
    cluster.order(a, a.core.slots_begin_to_leave, SlotSet([1]), b.id)
    a = cluster.restart(a)
    a.host.keys = {0: 5, 1: 5}
    cluster.until(lambda: a.core.ok, 20_000)
    claim(cluster, b, a, b.me.slots | SlotSet([0, 1]), 9)
    assert not a.effects(SlotsLost)


# Slots that were given away


def given(node: Resident) -> SlotSet:
    node.core.state.check()
    return node.core.state.given


def test_given_slots_are_remembered_until_they_return(cluster: InstantCluster) -> None:
    a, b = cluster.cluster(2)
    claim(cluster, b, a, b.me.slots | SlotSet([0, 1, 2]), 9)
    assert given(a) == SlotSet([0, 1, 2])
    cluster.order(a, a.core.set_slot, 1, SlotAction.IMPORTING, b.id)
    assert given(a) == SlotSet([0, 2])
    cluster.order(a, a.core.take_slots, SlotSet([2]), 9)
    assert given(a) == SlotSet([0])
    cluster.order(a, a.core.set_slot, 5, SlotAction.NODE, b.id)
    assert given(a) == SlotSet([0, 5])


def test_a_replica_has_given_nothing(cluster: InstantCluster) -> None:
    a, b, _ = cluster.cluster(3)
    claim(cluster, b, a, b.me.slots | SlotSet([0]), 9)
    assert given(a)
    claim(cluster, b, a, b.me.slots | a.me.slots, 10)
    assert a.me.is_replica
    assert not given(a)


def test_old_keys_of_slots_given_away_go_at_the_next_start(cluster: InstantCluster) -> None:
    """Its files may have them still, and they are compared with the new owner's. What else is in slots of
    others may be the only copy, and is kept.
    """
    a, b = cluster.cluster(2)
    claim(cluster, b, a, b.me.slots | SlotSet([0, 1]), 9)
    state = nodes_conf.load(nodes_conf.dump(a.core.state), cluster.now_ms, Random(1))
    assert state.given == SlotSet([0, 1])
    again = cluster.start(SETTINGS, state, Random(1))
    cluster.order(again, again.core.adopt_keys, SlotSet([0, 7, 16_383]))
    assert again.effects(OldKeysFound) == [OldKeysFound(SlotSet([0]))]
    assert set(again.core.state.importing) == {16_383}
    assert again.logged("I have keys for slot 16383")
    cluster.order(again, again.core.keep_keys, SlotSet([0]))
    assert set(again.core.state.importing) == {0, 16_383}
    assert given(again) == SlotSet([1])


def test_keys_of_a_slot_that_is_marked_as_importing_never_count_as_stale(cluster: InstantCluster) -> None:
    """A slot that was taken back may still have that mark when it is handed on."""
    a, b, _ = cluster.cluster(3)
    state = a.core.state
    state.import_from(SLOT, a.sees(b))
    state.assign(a.me.slots, a.sees(b))
    assert state.given
    assert SLOT not in state.given
    state.check()


def test_a_promoted_replica_may_own_a_slot_that_it_still_records_as_taken(cluster: InstantCluster) -> None:
    a, b, *_ = cluster.cluster(2, 1)
    taken = SlotSet([min(b.me.slots)])
    b.core.state.take_from(taken, b.sees(a))
    assert b.core.inherit_exports(taken | a.me.slots) == a.me.slots
