"""Pub/sub, keyspace events and client-side caching on a proxy port."""

from __future__ import annotations

import pytest

from waiting import wait_until


def until_marker(subscriber, publisher) -> list:
    """The messages before one that is published now."""
    publisher.ask("PUBLISH", "marker", 1)
    return list(iter(subscriber.next, [b"message", b"marker", b"1"]))


@pytest.mark.parametrize("channel", [b"news", b"__keys"])
def test_a_published_message_arrives_once(cluster, at, channel):
    """The pattern may match keyspace events, so the primaries send all that it matches."""
    subscriber, publisher = cluster.connect(at, ("PSUBSCRIBE", "*")), cluster.connect(2)
    for number in range(3):
        publisher.ask("PUBLISH", channel, number)
    assert [subscriber.next() for _ in range(3)] == [
        [b"pmessage", b"*", channel, b"%d" % n] for n in range(3)
    ]
    assert subscriber.ask("GET", "c").startswith("-ERR Can't execute 'get'")


def test_subscribers_are_counted_at_all_nodes(cluster):
    for number in range(4):
        cluster.connect(number, ("SUBSCRIBE", "counted"))
    client = cluster.connect(0)
    assert client.ask("PUBSUB", "NUMSUB", "counted", "none") == [b"counted", 4, b"none", 0]
    assert client.ask("PUBSUB", "CHANNELS", "count*") == [b"counted"]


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
    subscriber = cluster.connect(0, ("SUBSCRIBE", "__keyspace@0__:gone"))
    count = ("PUBSUB", "NUMSUB", "__keyspace@0__:gone")
    assert cluster.admins[2].ask(*count)[1] == 1
    subscriber.socket.close()
    wait_until(lambda: cluster.admins[2].ask(*count)[1] == 0)


def test_a_shard_channel_follows_its_slot(cluster, at):
    wait_until(lambda: not any(admin.ask("PUBSUB", "SHARDCHANNELS") for admin in cluster.admins))
    subscriber, publisher = cluster.connect(at, ("SSUBSCRIBE", "c"), ("SSUBSCRIBE", "a")), cluster.connect(0)
    for channel in (b"c", b"a"):
        assert publisher.ask("SPUBLISH", channel, "one") == 1
        assert subscriber.next() == [b"smessage", channel, b"one"]
    cluster.move(b"c", 1, 2)
    wait_until(lambda: publisher.ask("SPUBLISH", "c", "two") == 1)
    assert subscriber.next() == [b"smessage", b"c", b"two"]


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


def test_a_read_at_another_node_is_tracked_without_opting_in(cluster):
    reader = cluster.connect(0, ("HELLO", 3), ("CLIENT", "TRACKING", "ON", "OPTIN"), ("GET", "a"))
    cluster.connect(2).ask("SET", "a", 1)
    assert reader.next() == [b"invalidate", [b"a"]]


def test_a_broadcasting_client_hears_every_shard(cluster):
    reader = cluster.connect(0, ("HELLO", 3), ("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "user"))
    writer = cluster.connect(2)
    for key in (b"user{a}", b"user{b}", b"user{c}"):
        writer.pipeline(("SET", b"other" + key, 1), ("SET", key, 1))
        assert reader.next() == [b"invalidate", [key]]


def test_the_cache_is_emptied_when_a_link_is_lost(cluster):
    reader = cluster.connect(0, ("HELLO", 3), ("CLIENT", "TRACKING", "ON"), ("GET", "a"))
    cluster.admins[2].ask("CLIENT", "KILL", "TYPE", "normal")
    assert reader.next() == [b"invalidate", None]


def test_tracking_needs_resp3(cluster):
    assert "needs RESP3" in cluster.connect(0).ask("CLIENT", "TRACKING", "ON", "REDIRECT", 1)
