"""The operator's orders: CLUSTER ADDSLOTS, DELSLOTS, FLUSHSLOTS, SETSLOT, REPLICATE, REPLICAS, PUBLISH."""

import pytest

from gossip.admin import CONCLUDE_LATEST_MS, SlotAction
from gossip.effects import Deliver, FollowPrimary, Persist, PersistSlots, RoutesChanged
from gossip.errors import ClusterError
from gossip.messages import MessageType, Ping, Publish
from gossip.slots import SlotSet
from gossip.testing.instant import InstantCluster, Resident


def test_slots_are_added_once(cluster: InstantCluster) -> None:
    a, b = cluster.add(), cluster.add()
    cluster.join(a, b)
    cluster.order(a, a.core.add_slots, [1, 2, 3])
    assert a.me.slots == SlotSet([1, 2, 3])
    with pytest.raises(ClusterError, match=r"^Slot 3 is already busy$"):
        a.core.add_slots([4, 3], cluster.now_ms)
    with pytest.raises(ClusterError, match=r"^Slot 5 specified multiple times$"):
        a.core.add_slots([5, 5], cluster.now_ms)
    assert a.me.slots == SlotSet([1, 2, 3])
    assert Persist(fsync=False) in [effect for batch in a.batches for effect in batch]


def test_delslots_accepts_slots_of_any_owner(cluster: InstantCluster) -> None:
    """DELSLOTS makes this node forget who owns a slot; the others keep their view."""
    a, b = cluster.cluster(2)
    cluster.cut((a, b))
    cluster.order(a, a.core.del_slots, [0, 16_383])
    assert a.core.state.owner(0) is a.core.state.owner(16_383) is None
    with pytest.raises(ClusterError, match=r"^Slot 0 is already unassigned$"):
        a.core.del_slots([0], cluster.now_ms)


def test_flushing_slots_needs_an_empty_database(cluster: InstantCluster) -> None:
    a, _ = cluster.cluster(2)
    a.host.keys = {1: 1}
    with pytest.raises(ClusterError, match=r"^DB must be empty to perform CLUSTER FLUSHSLOTS.$"):
        a.core.flush_slots(cluster.now_ms)
    a.host.keys = {}
    cluster.order(a, a.core.flush_slots)
    assert not a.me.slots


def test_a_slot_moves_from_one_node_to_another(cluster: InstantCluster) -> None:
    """The steps of a live migration, as redis-cli takes them."""
    a, b = cluster.cluster(2)
    cluster.order(a, a.core.set_slot, 9_000, SlotAction.IMPORTING, b.id)
    cluster.order(b, b.core.set_slot, 9_000, SlotAction.MIGRATING, a.id)
    assert b.core.state.migrating == {9_000: b.sees(a)}
    assert a.core.state.importing == {9_000: a.sees(b)}
    cluster.order(a, a.core.set_slot, 9_000, SlotAction.NODE, a.id)
    assert a.core.state.importing == {}
    assert a.me.config_epoch == 3
    assert a.logged("configEpoch updated after importing slot 9000")
    assert a.effects(Persist)[-1] == Persist(fsync=True)
    assert [ping.type for ping in a.sent(Ping)[-1:]] == [MessageType.PONG]
    assert 9_000 in b.sees(a).slots
    cluster.order(b, b.core.set_slot, 9_000, SlotAction.NODE, a.id)
    assert b.core.state.migrating == {}


def test_stable_ends_a_migration(cluster: InstantCluster) -> None:
    a, b = cluster.cluster(2)
    cluster.order(b, b.core.set_slot, 0, SlotAction.IMPORTING, a.id)
    cluster.order(a, a.core.set_slot, 0, SlotAction.MIGRATING, b.id)
    for node in (a, b):
        cluster.order(node, node.core.set_slot, 0, SlotAction.STABLE, "")
        assert not node.core.state.migrating
        assert not node.core.state.importing


def test_setslot_has_preconditions(cluster: InstantCluster) -> None:
    a, b, replica_of_a, _ = cluster.cluster(2, 1)
    unknown = "0" * 40
    for node, slot, action, target, text in (
        (a, 16_383, SlotAction.MIGRATING, b.id, "I'm not the owner of hash slot 16383"),
        (a, 0, SlotAction.IMPORTING, b.id, "I'm already the owner of hash slot 0"),
        (a, 0, SlotAction.MIGRATING, unknown, f"I don't know about node {unknown}"),
        (a, 0, SlotAction.NODE, unknown, f"Unknown node {unknown}"),
        (a, 0, SlotAction.NODE, replica_of_a.id, "Target node is not a master"),
        (replica_of_a, 0, SlotAction.STABLE, "", "Please use SETSLOT only with masters."),
    ):
        with pytest.raises(ClusterError) as caught:
            node.core.set_slot(slot, action, target, cluster.now_ms)
        assert str(caught.value) == text


def test_a_slot_with_keys_is_not_given_away(cluster: InstantCluster) -> None:
    a, b = cluster.cluster(2)
    a.host.keys = {0: 3}
    with pytest.raises(ClusterError, match="Can't assign hashslot 0"):
        a.core.set_slot(0, SlotAction.NODE, b.id, cluster.now_ms)


def test_giving_the_last_slot_away_means_following_its_new_owner(cluster: InstantCluster) -> None:
    a, b = cluster.add(), cluster.add()
    cluster.join(a, b)
    cluster.order(a, a.core.add_slots, [0])
    cluster.order(a, a.core.set_slot, 0, SlotAction.NODE, b.id)
    assert a.me.primary is a.sees(b)


def test_replicate(cluster: InstantCluster) -> None:
    a, b = cluster.add(), cluster.add()
    cluster.join(a, b)
    cluster.order(b, b.core.replicate, a.id)
    assert b.effects(FollowPrimary) == [FollowPrimary(a.id, "127.0.0.1", a.me.port)]
    cluster.run(1_000)
    assert [member.node_id for member in a.core.replicas(a.id)] == [b.id]


def test_replicate_has_preconditions(cluster: InstantCluster) -> None:
    a, b, replica_of_a, _ = cluster.cluster(2, 1)
    for node, target, text in (
        (a, a.id, "Can't replicate myself"),
        (b, replica_of_a.id, "I can only replicate a master, not a replica."),
        (a, b.id, "To set a master the node must be empty and without assigned slots."),
        (a, "0" * 40, f"Unknown node {'0' * 40}"),
    ):
        with pytest.raises(ClusterError) as caught:
            node.core.replicate(target, cluster.now_ms)
        assert str(caught.value) == text
    with pytest.raises(ClusterError, match=r"^The specified node is not a master$"):
        a.core.replicas(replica_of_a.id)


def test_keys_found_at_start_are_accounted_for(cluster: InstantCluster) -> None:
    """Keys of a free slot make it ours; those of another node's slot mark it as importing."""
    a, b = cluster.cluster(2)
    cluster.order(a, a.core.del_slots, [0])
    cluster.order(a, a.core.adopt_keys, SlotSet([0, 1, 16_383]))
    assert {0, 1} <= set(a.me.slots)
    assert a.core.state.importing == {16_383: a.sees(b)}


def test_what_is_published_reaches_every_node(cluster: InstantCluster) -> None:
    """PUBLISH goes to all, SPUBLISH to the nodes of the shard."""
    a, b, replica_of_a, replica_of_b = cluster.cluster(2, 1)
    cluster.order(a, a.core.publish, [(b"news", b"hello", False)])
    for node in (b, replica_of_a, replica_of_b):
        assert node.effects(Deliver) == [Deliver(b"news", b"hello", False)]
    cluster.order(replica_of_a, replica_of_a.core.publish, [(b"shard", b"hi", True)])
    assert a.effects(Deliver) == [Deliver(b"shard", b"hi", True)]
    assert len(b.effects(Deliver)) == 1
    assert a.core.sent[MessageType.PUBLISH] == 3
    assert a.core.received[MessageType.PUBLISHSHARD] == 1


def test_a_message_from_an_unknown_node_is_not_delivered(cluster: InstantCluster) -> None:
    a, _b = cluster.cluster(2)
    link = a.core.accepted("10.0.0.9", "10.0.0.1", cluster.now_ms)
    a.core.receive(link, Publish(None, b"news", b"hello"), cluster.now_ms)
    assert not [effect for effect in a.core.drain() if isinstance(effect, Deliver)]


def test_a_light_message_is_attributed_to_the_peer_of_its_link(cluster: InstantCluster) -> None:
    """Valkey's light PUBLISH names no sender: it is whoever the link belongs to."""
    a, b = cluster.cluster(2)
    cluster.say(b, a, Publish(None, b"news", b"hello"))
    assert a.effects(Deliver) == [Deliver(b"news", b"hello", False)]


def test_a_light_message_arrives_on_a_link_that_a_stranger_opened(cluster: InstantCluster) -> None:
    """The stranger became a member through the link in the other direction, and has not pinged since."""
    a, b = cluster.add(), cluster.add()
    cluster.join(a, b)
    for sender, receiver in ((a, b), (b, a)):
        cluster.order(sender, sender.core.publish, [(b"news", b"hello", False)])
        assert receiver.effects(Deliver) == [Deliver(b"news", b"hello", False)]


def test_an_adapter_that_delivers_messages_learns_which_links_are_members(cluster: InstantCluster) -> None:
    a, b = cluster.add(), cluster.add()
    cluster.join(a, b)
    for node in (a, b):
        assert [node.core.identify(link.id, cluster.now_ms) for link in node.core.links] == [True, True]
    assert not a.core.identify(a.core.accepted("10.0.0.9", "10.0.0.1", cluster.now_ms), cluster.now_ms)
    for at_ms in (cluster.now_ms + 5, cluster.now_ms + 1):
        a.core.heard(a.sees(b).inbound_link.id, at_ms, cluster.now_ms + 9)
    assert a.sees(b).data_received_ms == cluster.now_ms + 5


def test_save_config_is_an_fsync(cluster: InstantCluster) -> None:
    a = cluster.add()
    a.core.save_config(cluster.now_ms)
    assert a.core.drain() == [Persist(fsync=True)]


def _take(cluster: InstantCluster, taker: Resident, giver: Resident, slot: int) -> None:
    """The orders of one who moves slot by slot, to the node that gets it."""
    for action, other in ((SlotAction.IMPORTING, giver), (SlotAction.NODE, taker)):
        cluster.order(taker, taker.core.set_slot, slot, action, other.id, synced=False)


def test_a_deferred_setslot_is_written_and_synced_later(cluster: InstantCluster) -> None:
    """As Redis does it, for those who move slot by slot."""
    a, b = cluster.cluster(2)
    _take(cluster, b, a, 0)
    cluster.order(b, b.core.set_slot, 1, SlotAction.IMPORTING, a.id, synced=False)
    b.core.set_slot(1, SlotAction.NODE, b.id, cluster.now_ms, synced=False)
    assert b.core.drain() == [PersistSlots((1,))]
    assert not b.core.slots_concluded
    cluster.run(CONCLUDE_LATEST_MS)
    assert b.core.slots_concluded
    assert RoutesChanged() in b.batches[-1]
    assert 1 not in a.me.slots


def test_setslot_side_effects_are_batched(cluster: InstantCluster) -> None:
    """So a slot costs each peer less than a message, and the disk less than a version of the file."""
    a, b, c = cluster.cluster(3)
    slots = list(a.me.slots)[:100]
    _take(cluster, b, a, slots[0])
    cluster.run(CONCLUDE_LATEST_MS)
    first, pings_before = len(b.batches), len(b.sent(Ping))
    for slot in slots[1:]:
        _take(cluster, b, a, slot)
        cluster.run(5)
    cluster.run(CONCLUDE_LATEST_MS)
    effects = [effect for batch in b.batches[first:] for effect in batch]
    spans = 5 * len(slots) // CONCLUDE_LATEST_MS + 2
    assert effects.count(RoutesChanged()) <= spans
    assert not [effect for effect in effects if isinstance(effect, Persist)]
    pongs = [ping for ping in b.sent(Ping)[pings_before:] if ping.type is MessageType.PONG]
    assert len(pongs) <= 2 * spans + 4, "two peers, and answers to their own heartbeats"
    assert not {*slots} & {*a.me.slots}
    assert {*slots} <= {*c.sees(b).slots}


def test_peers_are_notified_before_views_are_compared(cluster: InstantCluster) -> None:
    a, b = cluster.cluster(2)
    _take(cluster, b, a, 0)
    _take(cluster, b, a, 1)
    cluster.order(b, b.core.conclude_slots)
    assert b.core.slots_concluded
    assert 1 not in a.me.slots


def test_a_slot_that_completes_coverage_is_served_at_once(cluster: InstantCluster) -> None:
    a, _ = cluster.cluster(2)
    cluster.order(a, a.core.del_slots, [0])
    assert not a.core.ok
    cluster.order(a, a.core.set_slot, 0, SlotAction.NODE, a.id, synced=False)
    assert a.core.ok


def test_setslot_for_an_already_known_owner_is_only_propagated(cluster: InstantCluster) -> None:
    a, b = cluster.cluster(2)
    cluster.order(b, b.core.set_slot, 0, SlotAction.IMPORTING, a.id)
    cluster.order(b, b.core.set_slot, 0, SlotAction.NODE, b.id)
    assert 0 in a.sees(b).slots
    concerns_replicas = a.core.set_slot(0, SlotAction.NODE, b.id, cluster.now_ms, synced=False)
    assert concerns_replicas, "they may not have heard"
    assert a.core.drain() == []
    assert not a.core.set_slot(9_000, SlotAction.NODE, b.id, cluster.now_ms, synced=False)


def test_a_move_between_other_shards_is_not_propagated_to_our_replicas(cluster: InstantCluster) -> None:
    a, b, c = cluster.cluster(3)
    slot = next(iter(a.me.slots))
    cluster.cut((b, c))
    cluster.order(b, b.core.set_slot, slot, SlotAction.IMPORTING, a.id)
    cluster.order(b, b.core.set_slot, slot, SlotAction.NODE, b.id)
    assert not c.core.set_slot(slot, SlotAction.NODE, b.id, cluster.now_ms, synced=False)
    assert slot in c.sees(b).slots


def test_a_slot_received_is_on_disk_before_it_is_claimed(cluster: InstantCluster) -> None:
    """Even when no new epoch is needed for it: its former owner is about to forget it."""
    a, b = cluster.cluster(2)
    cluster.order(b, b.core.set_slot, 0, SlotAction.IMPORTING, a.id)
    cluster.order(b, b.core.set_slot, 0, SlotAction.NODE, b.id)
    batch = next(batch for batch in reversed(b.batches) if RoutesChanged() in batch)
    assert Persist(fsync=True) in batch
