"""What extensions carry, and to whom they are sent (frames of Redis 7.0 know only the host name)."""

import pytest

from gossip.messages import Dialect, Extensions, ForgottenNode, MessageFlag, MessageType, NodeFlag, Ping
from gossip.nodes_conf import dump
from gossip.testing.instant import SETTINGS, InstantCluster, Resident

NAMED = SETTINGS.replace(announce_hostname="one.example.com", announce_human_nodename="Uno")


def pair(cluster: InstantCluster) -> tuple[Resident, Resident]:
    a, b = cluster.add(NAMED), cluster.add()
    cluster.join(a, b)
    cluster.run(2_000)
    return a, b


def last_ping(sender: Resident) -> Ping:
    return [ping for ping in sender.sent(Ping) if ping.type is MessageType.PING][-1]


def old_pong(cluster: InstantCluster, sender: Resident, receiver: Resident, extensions: Extensions) -> None:
    """A PONG as Redis 7.0 sends it."""
    link = receiver.sees(sender).link
    assert link is not None
    link.unanswered += 1
    header = sender.header()._replace(message_flags=MessageFlag.EXT_DATA)
    receiver.core.receive(link.id, Ping(header, MessageType.PONG, extensions=extensions), cluster.now_ms)
    receiver.core.drain()


def test_names_and_shards_are_announced(cluster: InstantCluster) -> None:
    a, b = pair(cluster)
    assert (b.sees(a).hostname, b.sees(a).human_nodename) == ("one.example.com", "Uno")
    assert b.sees(a).shard_id == a.me.shard_id
    assert a.sees(b).hostname == ""


def test_client_addresses_are_announced_and_persisted(cluster: InstantCluster) -> None:
    a, b = cluster.add(SETTINGS.replace(announce_client_ipv4="203.0.113.5")), cluster.add()
    cluster.join(a, b)
    cluster.until(lambda: b.sees(a).client_ipv4 == "203.0.113.5", 2_000)
    a.core.settings = a.core.settings.replace(announce_client_ipv4="", announce_client_ipv6="2001:db8::5")
    cluster.carry_out(a)
    cluster.until(lambda: (b.sees(a).client_ipv4, b.sees(a).client_ipv6) == ("", "2001:db8::5"), 2_000)
    assert f"vars shoal-announced {a.id},client-ipv6=2001:db8::5\n".encode() in dump(b.core.state)


FOR_CLIENTS = SETTINGS.replace(
    announce_client_ipv4="203.0.113.5",
    announce_client_port=7001,
    announce_client_tls_port=7002,
    availability_zone="eu-1a",
)


def test_client_ports_and_the_zone_are_announced_and_persisted(cluster: InstantCluster) -> None:
    a, b = cluster.add(FOR_CLIENTS), cluster.add()
    cluster.join(a, b)
    cluster.until(lambda: b.sees(a).client_port == 7001, 2_000)
    assert (b.sees(a).client_tls_port, b.sees(a).availability_zone) == (7002, "eu-1a")
    assert b",availability-zone=eu-1a,client-tls-port=7002,client-tcp-port=7001," in dump(b.core.state)


ROLE = NodeFlag.PRIMARY | NodeFlag.MYSELF
OF_REDIS = {"hostname", "human_nodename", "shard_id"}
OF_VALKEY_8 = OF_REDIS | {"client_ipv4"}
OF_VALKEY_9 = OF_VALKEY_8 | {"client_port", "client_tls_port", "availability_zone"}


@pytest.mark.parametrize(
    ("flags", "expected"),
    [
        pytest.param(ROLE, OF_REDIS, id="redis 8"),
        pytest.param(ROLE | 2048, OF_VALKEY_8, id="valkey 8.0"),
        pytest.param(ROLE | 1024 | 2048 | 4096, OF_VALKEY_9, id="valkey 9"),
    ],
)
def test_each_peer_is_sent_only_extensions_that_it_supports(
    cluster: InstantCluster, flags: int, expected: set[str]
) -> None:
    """Redis 8 would take an address for clients for its secret, and log in at others with it."""
    named = FOR_CLIENTS.replace(announce_hostname="one.example.com", announce_human_nodename="Uno")
    a, b = cluster.add(named), cluster.add()
    cluster.join(a, b)
    cluster.run(2_000)
    cluster.say(b, a, Ping(b.header()._replace(flags=flags), MessageType.PING))
    answer = [ping for ping in a.sent(Ping) if ping.type is MessageType.PONG][-1]
    assert {name for name, value in answer.extensions._asdict().items() if value} == expected


def test_the_peer_at_an_old_address_may_be_another_server(cluster: InstantCluster) -> None:
    """So the first heartbeat on a link has nothing that Redis and Valkey read differently. All else follows
    at once, as Valkey takes what is not said for withdrawn.
    """
    a, b = cluster.add(FOR_CLIENTS), cluster.add()
    cluster.join(a, b)
    cluster.run(2_000)
    link = a.sees(b).link
    assert link is not None
    a.core.link_closed(link.id, cluster.now_ms)
    cluster.carry_out(a)
    said_before = len(a.sent(Ping))
    cluster.run(200)
    pings = [ping for ping in a.sent(Ping)[said_before:] if ping.type is MessageType.PING]
    assert pings[0].extensions == Extensions(shard_id=a.me.shard_id)
    assert pings[1].extensions.client_ipv4 == "203.0.113.5"


def test_every_header_says_that_extensions_are_understood(cluster: InstantCluster) -> None:
    a, _ = pair(cluster)
    assert all(ping.header.message_flags & MessageFlag.EXT_DATA for ping in a.sent(Ping))


def test_a_peer_without_extension_support_gets_none(cluster: InstantCluster) -> None:
    a, b = pair(cluster)
    cluster.freeze(b)
    a.sees(b).extensions = False
    cluster.run(600)
    assert last_ping(a).extensions == Extensions()


def test_a_peer_that_sends_no_shard_id_gets_only_the_host_name(cluster: InstantCluster) -> None:
    """Redis 7.0 would warn in its log of every other extension."""
    a, b = pair(cluster)
    assert a.sees(b).dialect == Dialect.VALKEY_9
    for _ in range(3):
        old_pong(cluster, b, a, Extensions(hostname="old.example.com"))
    assert a.sees(b).dialect == Dialect.REDIS_7_0
    assert a.sees(b).hostname == "old.example.com"
    cluster.freeze(b)
    cluster.run(600)
    assert last_ping(a).extensions == Extensions(hostname="one.example.com")


def test_a_peer_that_sends_a_shard_id_gets_all_extensions_again(cluster: InstantCluster) -> None:
    a, b = pair(cluster)
    for _ in range(3):
        old_pong(cluster, b, a, Extensions(hostname="old.example.com"))
    cluster.say(b, a, Ping(b.header(), MessageType.PING, extensions=Extensions(shard_id=b.me.shard_id)))
    assert a.sees(b).dialect == Dialect.VALKEY_9


def test_a_message_without_extensions_keeps_known_names(cluster: InstantCluster) -> None:
    """Its sender does not know yet that we understand them."""
    a, b = pair(cluster)
    cluster.say(a, b, Ping(a.header(), MessageType.PING))
    assert b.sees(a).hostname == "one.example.com"
    cluster.say(a, b, Ping(a.header(), MessageType.PING, extensions=Extensions(shard_id=a.me.shard_id)))
    assert b.sees(a).hostname == ""


def test_the_shard_of_a_primary_is_that_of_its_replicas(cluster: InstantCluster) -> None:
    a, b, replica, _ = cluster.cluster(2, 1)
    assert b.sees(replica).shard_id == b.sees(a).shard_id == a.me.shard_id == replica.me.shard_id


def test_gossip_cannot_make_us_forget_ourselves_or_our_primary(cluster: InstantCluster) -> None:
    a, b, replica, _ = cluster.cluster(2, 1)
    forgotten = tuple(ForgottenNode(node.id, 60) for node in (a, replica))
    ping = Ping(b.header(), MessageType.PING, extensions=Extensions(shard_id="0" * 40, forgotten=forgotten))
    cluster.say(b, replica, ping)
    assert {a.id, replica.id} <= set(replica.core.state.members)
    assert not replica.core.state.forgotten


def test_a_changed_announcement_reaches_the_others(cluster: InstantCluster) -> None:
    """CONFIG SET cluster-announce-hostname."""
    a, b = pair(cluster)
    a.core.settings = a.core.settings.replace(announce_hostname="new.example.com")
    cluster.carry_out(a)
    assert a.me.hostname == "new.example.com"
    cluster.until(lambda: b.sees(a).hostname == "new.example.com", 2_000)
