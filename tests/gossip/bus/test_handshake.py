"""How nodes come to know each other: the specification's "Nodes handshake"."""

import pytest

from gossip.effects import Send
from gossip.errors import ClusterError
from gossip.messages import GossipEntry, MessageType, NodeFlag, Ping
from gossip.testing.instant import SETTINGS, InstantCluster, Resident


def test_meet_makes_two_nodes_know_each_other_by_their_names(cluster: InstantCluster) -> None:
    """MEET forces the receiver to accept the sender as part of the cluster."""
    a, b = cluster.add(), cluster.add()
    cluster.join(a, b)
    assert set(a.core.state.members) == set(b.core.state.members) == {a.id, b.id}
    assert not a.sees(b).handshake
    assert not b.sees(a).handshake
    assert a.sent(Ping)[0].type is MessageType.MEET
    assert MessageType.MEET not in [ping.type for ping in b.sent(Ping)]


def test_a_third_node_is_known_by_gossip(cluster: InstantCluster) -> None:
    """If A knows B and B knows C, B's gossip makes A and C know each other."""
    a, b, c = cluster.add(), cluster.add(), cluster.add()
    cluster.join(a, b)
    cluster.order(b, b.core.meet, "127.0.0.1", c.me.port, c.me.bus_port)
    cluster.until(lambda: c.id in a.core.state.members and a.id in c.core.state.members, 5_000)
    assert all(ping.type is not MessageType.MEET for ping in a.sent(Ping)[1:])


def test_a_handshake_without_answer_ends_after_the_node_timeout(cluster: InstantCluster) -> None:
    """A node in handshake lives for the node timeout, at least a second."""
    a = cluster.add(SETTINGS.replace(node_timeout_ms=500))
    cluster.order(a, a.core.meet, "127.0.0.1", 9, 10_009)
    cluster.run(990)
    assert [member.handshake for member in a.core.state.members.values()] == [False, True]
    cluster.run(20)
    assert list(a.core.state.members) == [a.id]


def test_meeting_twice_makes_one_handshake(cluster: InstantCluster) -> None:
    a = cluster.add()
    for _ in range(2):
        cluster.order(a, a.core.meet, "127.0.0.1", 9, 10_009)
    assert len(a.core.state.members) == 2


@pytest.mark.parametrize(
    "address", [("nowhere", 1, 2), ("127.0.0.1", 0, 2), ("::1", 1, 65_536), ("1.2.3", 7000, 17_000)]
)
def test_meeting_an_invalid_address_is_refused(
    cluster: InstantCluster, address: tuple[str, int, int]
) -> None:
    a = cluster.add()
    with pytest.raises(ClusterError, match=f"^Invalid node address specified: {address[0]}:{address[1]}$"):
        a.core.meet(*address, cluster.now_ms)


def test_addresses_are_kept_in_their_normal_form(cluster: InstantCluster) -> None:
    a = cluster.add()
    cluster.order(a, a.core.meet, "0:0::1", 9, 10_009)
    assert [member.ip for member in a.core.state.members.values() if member.handshake] == ["::1"]


def test_meeting_itself_leaves_nothing_behind(cluster: InstantCluster) -> None:
    a = cluster.add()
    cluster.order(a, a.core.meet, "127.0.0.1", a.me.port, a.me.bus_port)
    cluster.run(1_000)
    assert list(a.core.state.members) == [a.id]
    assert not a.core.state.me.no_address


def test_meeting_a_known_node_keeps_one_entry(cluster: InstantCluster) -> None:
    """If the name behind a handshake is known already, the stand-in goes."""
    a, b = cluster.add(), cluster.add()
    cluster.join(a, b)
    cluster.order(a, a.core.meet, "127.0.0.1", b.me.port, b.me.bus_port)
    cluster.run(100)
    assert set(a.core.state.members) == {a.id, b.id}


def stranger_says(cluster: InstantCluster, receiver: Resident, message: Ping) -> list[Ping]:
    """What `receiver` replies to a message on a link from nobody it knows."""
    link = receiver.core.accepted("10.0.0.9", "10.0.0.1", cluster.now_ms)
    receiver.core.receive(link, message, cluster.now_ms)
    effects = receiver.core.drain()
    return [
        e.message for e in effects if isinstance(e, Send) and e.link == link and isinstance(e.message, Ping)
    ]


def stranger_ping(a: Resident) -> Ping:
    entry = GossipEntry("e" * 40, 0, 0, "10.0.0.8", 7000, 17_000, NodeFlag.PRIMARY)
    header = a.header()._replace(sender="f" * 40, current_epoch=99, replica_of="")
    return Ping(header, MessageType.PING, (entry,))


def test_an_unknown_node_is_answered_but_not_trusted(cluster: InstantCluster) -> None:
    """Nodes accept pings from unknown nodes and reply, but take in nothing of what they say."""
    a, b = cluster.add(), cluster.add()
    cluster.join(a, b)
    replies = stranger_says(cluster, a, stranger_ping(a))
    assert [reply.type for reply in replies] == [MessageType.PONG]
    assert set(a.core.state.members) == {a.id, b.id}
    assert a.core.state.current_epoch < 99


def test_a_stranger_gets_our_shard_id_if_it_reads_extensions(cluster: InstantCluster) -> None:
    """It may know us from gossip, and in a large cluster not hear from us again for minutes."""
    a, _ = cluster.cluster(2)
    ping = stranger_ping(a)
    assert stranger_says(cluster, a, ping)[0].extensions.shard_id == a.me.shard_id
    of_old_redis = ping._replace(header=ping.header._replace(message_flags=0))
    assert stranger_says(cluster, a, of_old_redis)[0].extensions.shard_id is None


def test_gossip_in_a_meet_is_deferred_until_the_sender_is_known(cluster: InstantCluster) -> None:
    a, b = cluster.add(), cluster.add()
    cluster.join(a, b)
    stranger_says(cluster, a, stranger_ping(a)._replace(type=MessageType.MEET))
    assert {member.ip for member in a.core.state.members.values() if member.handshake} == {"10.0.0.9"}
    assert "e" * 40 not in a.core.state.members


def test_gossip_about_nodes_with_impossible_names_is_ignored(cluster: InstantCluster) -> None:
    a, b = cluster.add(), cluster.add()
    cluster.join(a, b)
    entry = GossipEntry("X" * 40, 0, 0, "10.0.0.8", 7000, 17_000, NodeFlag.PRIMARY)
    cluster.say(b, a, Ping(b.header(), MessageType.PING, (entry,)))
    assert set(a.core.state.members) == {a.id, b.id}


def test_a_ping_from_another_address_moves_the_member(cluster: InstantCluster) -> None:
    """Address change of a known node: its PINGs announce where it is now."""
    a, b = cluster.add(), cluster.add()
    cluster.join(a, b)
    old_link = a.sees(b).link
    cluster.say(b, a, Ping(b.header()._replace(ip="10.1.1.1", bus_port=17_777), MessageType.PING))
    assert (a.sees(b).ip, a.sees(b).bus_port) == ("10.1.1.1", 17_777)
    assert a.sees(b).link is not old_link
    assert a.logged(f"Address updated for node {b.id} (), now 10.1.1.1:7002")


def test_a_node_that_answers_with_another_name_loses_its_address(cluster: InstantCluster) -> None:
    """A PONG with a non-matching id: who we knew is not at that address any more."""
    a, b = cluster.add(), cluster.add()
    cluster.join(a, b)
    b.core.reset(cluster.now_ms, hard=True)
    old = next(member for member in a.core.state.others())
    cluster.run(3_000)
    assert old.no_address
    assert old.ip == ""
    assert old.link is None


def test_a_node_without_address_is_found_again_by_its_own_ping(cluster: InstantCluster) -> None:
    a, b = cluster.add(), cluster.add()
    cluster.join(a, b)
    member = a.sees(b)
    cluster.say(b, a, Ping(b.header()._replace(sender="d" * 40), MessageType.PONG))
    assert not member.no_address
    link = member.link
    assert link is not None
    a.core.receive(link.id, Ping(b.header()._replace(sender="d" * 40), MessageType.PONG), cluster.now_ms)
    cluster.carry_out(a)
    assert member.no_address
    cluster.until(lambda: not member.no_address and member.link is not None, 5_000)
    assert member.ip == "127.0.0.1"


def test_a_node_learns_its_address_from_an_incoming_meet(cluster: InstantCluster) -> None:
    """The address a MEET reached us at is our address."""
    a, b = cluster.add(), cluster.add()
    assert b.me.ip == ""
    cluster.join(a, b)
    assert b.me.ip == "127.0.0.1"
    assert b.logged("IP address for this node updated to 127.0.0.1")


def test_an_announced_address_is_used_by_all(cluster: InstantCluster) -> None:
    """cluster-announce-ip, -port and -bus-port stand in every header and overrule what a socket shows."""
    a = cluster.add(SETTINGS.replace(announce_ip="192.0.2.1", announce_port=6000, announce_bus_port=17_001))
    b = cluster.add()
    cluster.join(b, a)
    assert a.me.ip == "192.0.2.1"
    assert (b.sees(a).ip, b.sees(a).port, b.sees(a).bus_port) == ("192.0.2.1", 6000, 17_001)


def test_a_node_with_our_own_name_is_not_believed(cluster: InstantCluster) -> None:
    """Two nodes with one nodes.conf: neither disturbs the other."""
    a, b = cluster.add(), cluster.add()
    cluster.join(a, b)
    epoch = a.core.state.current_epoch
    replies = stranger_says(cluster, a, Ping(a.header()._replace(run=99, current_epoch=99), MessageType.PING))
    assert [reply.type for reply in replies] == [MessageType.PONG]
    assert a.core.state.current_epoch == epoch
    assert a.core.copies.seen(cluster.now_ms)


def test_an_invalid_frame_closes_the_link(cluster: InstantCluster) -> None:
    a = cluster.add()
    link = a.core.accepted("10.0.0.9", "10.0.0.1", cluster.now_ms)
    a.core.bad_frame(link, "bad signature", cluster.now_ms)
    cluster.carry_out(a)
    assert a.core.links == []
    assert a.logged("10.0.0.9: bad signature")
