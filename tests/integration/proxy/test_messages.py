"""Pub/sub, keyspace events and client-side caching on a proxy port."""

from functools import partial

import pytest
from redis import Redis

from gossip.slots import key_slot
from programs import program
from shoal import testing
from waiting import wait_until

pytestmark = pytest.mark.costly


def until_marker(subscriber, publisher) -> list:
    """The messages before one that is published now."""
    publisher.ask("PUBLISH", "marker", 1)
    return list(iter(subscriber.next, [b"message", b"marker", b"1"]))


@pytest.mark.parametrize("channel", [b"news", b"__keys", b"__keyspace@0__:c"])
def test_a_published_message_arrives_once(cluster, at, channel):
    subscriber, publisher = cluster.connect(at, ("PSUBSCRIBE", "*")), cluster.connect(2)
    for number in range(3):
        publisher.ask("PUBLISH", channel, number)
    assert [subscriber.next() for _ in range(3)] == [
        [b"pmessage", b"*", channel, b"%d" % n] for n in range(3)
    ]
    assert subscriber.ask("GET", "c").startswith("-ERR Can't execute 'get'")


def test_each_subscriber_is_counted_once(cluster, at):
    client, events = cluster.connect(at), b"__keyevent@0__:counted"
    wait_until(lambda: not any(admin.ask("CLIENT", "LIST", "TYPE", "pubsub") for admin in cluster.admins))
    for number in range(4):
        requests = ("SUBSCRIBE", events), ("SSUBSCRIBE", "c"), ("PSUBSCRIBE", "*"), ("PSUBSCRIBE", number)
        cluster.connect(number, *requests)
    cluster.direct(1).ask("SSUBSCRIBE", "c")
    assert client.ask("PUBSUB", "NUMSUB", events, "none") == [events, 4, b"none", 0]
    assert client.ask("PUBSUB", "SHARDNUMSUB", "c", "a") == [b"c", 5, b"a", 0]
    assert client.pipeline(("PUBSUB", "CHANNELS", "*count*"), ("PUBSUB", "SHARDCHANNELS")) == [
        [events],
        [b"c"],
    ]
    assert client.ask("PUBSUB", "NUMPAT") == 5
    assert client.pipeline(("PUBLISH", events, ""), ("PUBLISH", "news", ""), ("SPUBLISH", "c", "")) == [
        8,
        4,
        5,
    ]


@pytest.mark.parametrize("protocol", [2, 3])
def test_keyspace_events_come_from_every_shard_once(cluster, at, protocol):
    client = cluster.connect(2, ("CONFIG", "SET", "notify-keyspace-events", "Exg"))
    subscriber = cluster.connect(at, ("HELLO", protocol), ("SUBSCRIBE", "__keyevent@0__:expired"))
    subscriber.pipeline(("SUBSCRIBE", "marker"), ("PSUBSCRIBE", "__keyevent@0__:d*"))
    client.pipeline(*[("SET", key, 1, "PX", 1) for key in "abc"])
    assert sorted(subscriber.next() for _ in range(3)) == [
        [b"message", b"__keyevent@0__:expired", key] for key in (b"a", b"b", b"c")
    ]
    assert subscriber.ask("UNSUBSCRIBE", "__keyevent@0__:expired")[0] == b"unsubscribe"
    client.pipeline(("SET", "c", 1, "PX", 1), ("SET", "{c}2", 1), ("DEL", "{c}2"))
    assert subscriber.receive().startswith(b"*4" if protocol == 2 else b">4")
    assert until_marker(subscriber, client) == []
    client.ask("CONFIG", "SET", "notify-keyspace-events", "")


def test_the_links_of_a_subscriber_end_with_it(cluster):
    subscriber = cluster.connect(0, ("SSUBSCRIBE", "{a}gone"))
    assert cluster.admins[2].ask("SPUBLISH", "{a}gone", "") == 1
    subscriber.socket.close()
    wait_until(lambda: cluster.admins[2].ask("SPUBLISH", "{a}gone", "") == 0)


def test_pipelined_subscriptions_share_their_requests_to_other_nodes(cluster):
    subscriber, names = cluster.connect(0), [b"{a}%d" % number for number in range(1000)]
    before = int(cluster.admins[2].info("stats")["total_commands_processed"])
    for name, count in (("SSUBSCRIBE", 1), ("SUNSUBSCRIBE", 0)):
        assert [reply[1] for reply in subscriber.pipeline(*[(name, each) for each in names])] == names
        assert cluster.admins[2].ask("SPUBLISH", names[-1], "") == count
        assert not count or subscriber.next() == [b"smessage", names[-1], b""]
    assert int(cluster.admins[2].info("stats")["total_commands_processed"]) < before + 100


def test_no_message_is_lost_in_a_planned_failover_or_an_atomic_move(start_cluster):
    cluster = start_cluster("--notify-keyspace-events", "E$")
    subscribers = [
        cluster.connect(at, ("SSUBSCRIBE", "c"), ("PSUBSCRIBE", "__keyevent@*")) for at in range(4)
    ]
    publisher, sent, slot = cluster.connect(0), [], key_slot(b"c")

    def publish_until_served_by(number):
        is_served = cluster.admins[number].ask("TYPE", "c") == b"none"
        for _ in range(20):
            sent.append(b"{c}%d" % len(sent))
            assert publisher.pipeline(("SPUBLISH", "c", sent[-1]), ("SET", sent[-1], "")) == [4, b"OK"]
        return is_served

    wait_until(lambda: cluster.admins[3].ask("CLIENT", "LIST").count(b"psub=1 ssub=1") == 4)
    publish_until_served_by(1)
    assert cluster.admins[3].ask("CLUSTER", "FAILOVER") == b"OK"
    wait_until(partial(publish_until_served_by, 3))
    redirect = f"-MOVED {slot} 127.0.0.1:{cluster.nodes[3].port}"
    wait_until(lambda: cluster.admins[2].ask("TYPE", "c") == redirect, "the target knows the new owner")
    move = ("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", cluster.ids[2])
    wait_until(lambda: cluster.admins[3].ask(*move) == b"OK")
    wait_until(partial(publish_until_served_by, 2))
    for subscriber in subscribers:
        assert sorted(subscriber.next()[-1] for _ in sent * 2) == sorted(sent * 2)

    cluster.admins[0].ask("CONFIG", "SET", "cluster-proxy-timeout", 100)
    cluster.nodes[2].kill()
    assert cluster.connect(0).ask("SSUBSCRIBE", "c").startswith("-CLUSTERDOWN")
    with pytest.raises(ConnectionError):  # it is not left deaf
        subscribers[0].receive()


@pytest.mark.cache_mode
def test_subscriptions_follow_a_failover_to_another_server_and_back(free_port):
    port, config = free_port(), {"notify-keyspace-events": "El", "cluster-node-timeout": 15_000}
    with (
        testing.Cluster(
            shards=3, replicas=0, config=config, node_config=[{"cluster-proxy-port": port}, {}, {}]
        ) as setup,
        Redis(port=port, protocol=2) as client,
        client.pubsub() as subscriber,
    ):
        first = setup.nodes[1]
        valkey = setup.join(setup.start_node(server=program("valkey-9/valkey-server")), replica_of=first)
        subscriber.psubscribe("*")
        subscriber.ssubscribe("c")
        assert [subscriber.get_message(timeout=60)["data"] for _ in range(2)] == [1, 1]
        for primary, subscribed in ((valkey, [1, [b"c"]]), (first, [0, []])):
            setup.failover(primary)
            wait_until(
                lambda wanted=subscribed: (
                    [valkey.call("PUBSUB", each) for each in ("NUMPAT", "SHARDCHANNELS")] == wanted
                )
            )
            for request in (("SPUBLISH", "c", "one"), ("PUBLISH", "news", "two"), ("RPUSH", "c", "c")):
                client.execute_command(*request)
                assert subscriber.get_message(timeout=60)["data"] == request[-1].encode()


def test_a_subscriber_that_may_have_missed_messages_is_disconnected(cluster):
    subscriber = cluster.connect(0, ("SSUBSCRIBE", "a"))
    cluster.admins[2].ask("CLIENT", "KILL", "TYPE", "pubsub")
    with pytest.raises(ConnectionError):
        subscriber.receive()


@pytest.mark.parametrize("blocking", ["BLPOP {c}list 0", "XREAD BLOCK 0 STREAMS {c}log $", "WAIT 5 0"])
def test_pushes_arrive_during_a_blocking_command(cluster, at, blocking):
    client = cluster.connect(at, ("HELLO", 3), ("CLIENT", "TRACKING", "ON"), ("SET", "c", 0))
    client.pipeline(("MGET", "a", "b", "c"), ("SSUBSCRIBE", "a"))
    client.post(("SUBSCRIBE", "news"), blocking.split(), ("PING",))
    assert client.next() == [b"subscribe", b"news", 1]
    other = cluster.connect(2, ("PUBLISH", "news", 1))
    assert client.next() == [b"message", b"news", b"1"]
    other.ask("SPUBLISH", "a", 2)
    assert client.next() == [b"smessage", b"a", b"2"]
    for key in (b"a", b"b", b"c"):
        other.ask("SET", key, 1)
        assert client.next() == [b"invalidate", [key]]


def test_an_invalidation_follows_the_blocking_read_that_it_concerns(cluster, at):
    client, owner = cluster.connect(at, ("HELLO", 3), ("CLIENT", "TRACKING", "ON")), cluster.admins[1]
    for _ in range(2):  # with a new link, and with one that is open
        wait_until(lambda: owner.info("clients")["blocked_clients"] == "0")
        client.post(("XREAD", "BLOCK", 0, "STREAMS", "c", "$"))
        wait_until(lambda: owner.info("clients")["blocked_clients"] == "1")
        owner.pipeline(*[("XADD", "c", "*", "field", 1)] * 2)
        while client.receive().startswith(b">"):
            pass
        assert client.next() == [b"invalidate", [b"c"]]


def test_a_push_follows_a_held_write_but_not_the_blocking_command_after_it(start_cluster):
    cluster = start_cluster()
    client = cluster.connect(1, ("HELLO", 3), ("SUBSCRIBE", "news"))
    assert cluster.admins[1].ask("CONFIG", "SET", "min-replicas-to-acknowledge", 1) == b"OK"
    wait_until(lambda: cluster.admins[1].info("replication")["confirming_replicas"] == "1")
    cluster.nodes[3].pause()
    client.post(("SET", "c", 1), ("BLPOP", "a", 0), ("PING",))
    wait_until(lambda: cluster.admins[2].info("clients")["blocked_clients"] == "1")
    cluster.admins[1].pipeline(("PUBLISH", "news", 1), ("PUBLISH", "news", 2))
    cluster.nodes[3].resume()
    assert [client.next() for _ in range(3)] == [
        b"OK",
        [b"message", b"news", b"1"],
        [b"message", b"news", b"2"],
    ]
    cluster.admins[2].ask("RPUSH", "a", "job")
    assert [client.next(), client.next()] == [[b"a", b"job"], b"PONG"]


def test_a_cached_key_is_invalidated(cluster, at):
    reader, writer = (
        cluster.connect(at, ("HELLO", 3), ("CLIENT", "TRACKING", "ON", "NOLOOP")),
        cluster.connect(2),
    )
    assert reader.pipeline(("GET", "c"), ("MGET", "a", "b")) == [None, [None, None]]
    for key in (b"a", b"b", b"c"):
        writer.ask("SET", key, 1)
        assert reader.next() == [b"invalidate", [key]]
    assert reader.pipeline(("GET", "c"), ("INCR", "c"), ("GET", "c")) == [b"1", 2, b"2"]


def test_an_untracked_read_follows_a_key_that_has_moved(cluster):
    reader, slot = cluster.connect(0, ("HELLO", 3), ("CLIENT", "TRACKING", "ON", "OPTIN")), key_slot(b"a")
    cluster.admins[1].ask("CLUSTER", "SETSLOT", slot, "IMPORTING", cluster.ids[2])
    cluster.admins[2].ask("CLUSTER", "SETSLOT", slot, "MIGRATING", cluster.ids[1])
    assert reader.pipeline(("GET", "a"), ("ECHO", 1)) == [None, b"1"]
    for admin in cluster.admins[1:3]:
        admin.ask("CLUSTER", "SETSLOT", slot, "STABLE")


def test_a_broadcasting_client_hears_every_shard(cluster):
    reader = cluster.connect(0, ("HELLO", 3), ("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "user"))
    writer = cluster.connect(2)
    for key in (b"user{a}", b"user{b}", b"user{c}"):
        writer.pipeline(("SET", b"other" + key, 1), ("SET", key, 1))
        assert reader.next() == [b"invalidate", [key]]


def test_the_cache_is_emptied_when_a_primary_steps_down(start_cluster):
    """As a replica it would invalidate nothing while it cannot reach its successor."""
    cluster = start_cluster()
    readers = [cluster.connect(at, ("HELLO", 3), ("CLIENT", "TRACKING", "ON"), ("GET", "c")) for at in (0, 1)]
    assert cluster.admins[1].ask("DEBUG", "FAULT", "CUT-OFF", 600_000, cluster.nodes[3].address) == b"OK"
    assert cluster.admins[3].ask("CLUSTER", "FAILOVER") == b"OK"
    assert [reader.next() for reader in readers] == [[b"invalidate", None]] * 2


def test_the_cache_is_emptied_when_a_link_is_lost(cluster):
    reader = cluster.connect(0, ("HELLO", 3), ("CLIENT", "TRACKING", "ON"), ("GET", "a"))
    cluster.admins[2].ask("CLIENT", "KILL", "TYPE", "normal")
    assert reader.next() == [b"invalidate", None]
