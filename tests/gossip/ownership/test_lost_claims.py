"""Nodes whose disks have forgotten the last nodes.conf: others tell them what they have claimed."""

from gossip import nodes_conf
from gossip.admin import FailoverMode
from gossip.effects import BecomePrimary, Effect, Send, SlotsLost
from gossip.messages import MessageType, Ping, Update
from gossip.slots import SlotSet
from gossip.testing.instant import SETTINGS, InstantCluster, Resident

SLOT = 0  # of a


def conf_of(node: Resident) -> bytes:
    return nodes_conf.dump(node.core.state)


def take_over(cluster: InstantCluster, replica: Resident, old: Resident) -> None:
    cluster.order(replica, replica.core.failover, FailoverMode.FORCE)
    cluster.until(lambda: old.me.primary is old.sees(replica), 5_000)


def test_an_elected_node_is_reminded_of_its_lost_claim(cluster: InstantCluster) -> None:
    """By its file it is still the replica of the one that is its replica by now, and nobody would serve. It
    is notified before anybody has answered it, so its data are not replaced before.
    """
    a, b, _, of_a, *_ = cluster.cluster(3, 1)
    mine, before = a.me.slots, conf_of(of_a)
    take_over(cluster, of_a, a)
    epoch = of_a.me.config_epoch
    cluster.freeze(cluster.residents[-1])
    again = cluster.restart(of_a, before)
    cluster.until(lambda: again.me.is_primary, SETTINGS.node_timeout_ms)
    assert again.me.slots == mine
    assert again.me.config_epoch >= epoch
    assert not again.core.ok, "the others are asked first"
    cluster.until(lambda: again.core.ok, 20_000)
    assert a.me.primary is a.sees(again)
    assert b.sees(again).slots == mine
    [first_batch, *_] = [batch for batch in b.batches if any(is_about(effect, again) for effect in batch)]
    sent = [effect.message for effect in first_batch if isinstance(effect, Send)]
    assert [type(message) for message in sent[:2]] == [Update, Ping]


def is_about(effect: Effect, node: Resident) -> bool:
    return isinstance(effect, Send) and isinstance(effect.message, Update) and effect.message.node == node.id


def test_outdated_claims_are_not_sent_back(cluster: InstantCluster) -> None:
    """It was elected and replaced since: it is a replica, as its file says."""
    a, _, _, of_a, *_ = cluster.cluster(3, 1)
    before = conf_of(of_a)
    take_over(cluster, of_a, a)
    take_over(cluster, a, of_a)
    again = cluster.restart(of_a, before)
    cluster.run(10 * SETTINGS.node_timeout_ms)
    assert again.me.primary is again.sees(a)
    assert not again.effects(BecomePrimary)


def test_two_nodes_that_replicate_each_other_resolve_the_primary(cluster: InstantCluster) -> None:
    """All have lost power, and no primary remembers: a replica repeats what its primary has claimed."""
    nodes = cluster.cluster(3, 1)
    a, of_a = nodes[0], nodes[3]
    mine, first = a.me.slots, {node: conf_of(node) for node in nodes}
    take_over(cluster, of_a, a)
    confs = {**first, a: conf_of(a)}
    for node in nodes:
        cluster.kill(node)
    again = {node: cluster.restart(node, confs[node]) for node in nodes}
    cluster.until(lambda: all(node.core.ok for node in again.values()), 20_000)
    assert again[of_a].me.slots == mine
    assert again[a].me.primary is again[a].sees(again[of_a])


def test_a_slot_that_was_taken_over_is_known_to_others(cluster: InstantCluster) -> None:
    a, b, c = cluster.cluster(3)
    before = conf_of(b)
    cluster.order(b, b.core.take_slots, SlotSet([SLOT]), a.me.config_epoch)
    cluster.run(10)
    again = cluster.restart(b, before)
    assert not again.core.knows_owners(SlotSet([SLOT])), "who has not answered may know better"
    cluster.until(lambda: again.core.ok, 20_000)
    assert SLOT in again.me.slots
    assert all(SLOT in node.sees(again).slots for node in (a, c))
    assert again.core.knows_owners(SlotSet([SLOT, 16_383]))


def test_an_outdated_heartbeat_takes_nothing_from_the_reminder(cluster: InstantCluster) -> None:
    a, b, c = cluster.cluster(3)
    outdated = b.header()
    cluster.order(b, b.core.take_slots, SlotSet([SLOT]), a.me.config_epoch)
    cluster.run(10)
    for kind in (MessageType.PONG, MessageType.PING, MessageType.PING):
        cluster.say(b, c, Ping(outdated, kind))
    reminders = [each.slots for each in c.sent(Update) if each.node == b.id]
    assert reminders == [b.me.slots] * 2


def test_an_unclaimed_slot_goes_to_the_node_with_its_keys(cluster: InstantCluster) -> None:
    """A third node has given it to one that had it once, and does not want it."""
    a, b, _ = cluster.cluster(3)
    a.host.keys = {SLOT: 5}
    for slots, epoch in ((b.me.slots | SlotSet([SLOT]), 9), (b.me.slots, 9)):
        header = b.header()._replace(slots=slots, config_epoch=epoch, current_epoch=epoch)
        cluster.say(b, a, Ping(header, MessageType.PONG))
        assert SLOT not in a.me.slots
    cluster.until(lambda: SLOT in a.me.slots, 3 * SETTINGS.node_timeout_ms)
    assert not a.effects(SlotsLost)
    assert a.me.config_epoch > 9
