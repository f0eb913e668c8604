"""PUBLISH on a proxy port: its count, and the order of messages through different nodes."""

from itertools import count

import pytest

from waiting import wait_until

pytestmark = pytest.mark.costly

SCRIPT = "redis.call('PUBLISH', ARGV[1], ARGV[2]) return 'done'"
COUNTING = "return 10 * redis.call('PUBLISH', ARGV[1], 'text')"
_numbers = count()


@pytest.fixture
def channel() -> bytes:
    """One to which no client of an earlier test can still be subscribed."""
    return b"channel-%d" % next(_numbers)


def subscribe_everywhere(cluster, channel: bytes, each: int = 1) -> list:
    return [cluster.connect(node, ("SUBSCRIBE", channel)) for node in range(4) for _ in range(each)]


@pytest.mark.parametrize("protocol", [2, 3])
def test_the_count_covers_the_cluster(cluster, at, channel, protocol):
    subscribe_everywhere(cluster, channel, 3)
    cluster.direct(2).ask("PSUBSCRIBE", channel + b"*")
    client = cluster.connect(at, ("HELLO", protocol))
    requests = [("PUBLISH", channel, 1), ("GET", "a"), ("PUBLISH", "nobody", 1), ("PING",)]
    assert client.pipeline(*requests * 50) == [13, None, 0, b"PONG"] * 50
    assert cluster.direct(at).ask("PUBLISH", channel, 1) == 3


def test_a_pattern_that_matches_keyspace_events_counts_once(cluster, at, channel):
    cluster.connect(at, ("PSUBSCRIBE", b"*" + channel))
    assert [cluster.connect(node).ask("PUBLISH", channel, 1) for node in range(4)] == [1] * 4


def test_counts_in_transactions(cluster, at, channel):
    subscribe_everywhere(cluster, channel, 3)
    value = b"v" * 100_000
    client, publish = cluster.connect(at, ("SET", "c", value)), ("PUBLISH", channel, 1)
    queued = [publish, ("GET", "c"), ("EVAL", SCRIPT, 1, "c", channel, 2), publish]
    replies = client.pipeline(*[("MULTI",), *queued, ("EXEC",), publish] * 5)
    assert replies == [b"OK", *[b"QUEUED"] * 4, [12, value, b"done", 12], 12] * 5
    assert client.pipeline(("MULTI",), *[publish] * 2000, ("EXEC",))[-1] == [12] * 2000


def test_a_transaction_across_shards_publishes_in_order_and_after_its_writes(start_cluster, channel):
    cluster = start_cluster()
    subscriber, *_ = subscribe_everywhere(cluster, channel)
    clients, reader = [cluster.connect(node) for node in range(4)], cluster.connect(0)
    for number in range(20):
        queued = [each for key in "abc" for each in (("SET", key, number), ("PUBLISH", channel, key))]
        clients[number % 4].post(("MULTI",), *queued, ("EXEC",))
        for key in (b"a", b"b", b"c"):
            assert (subscriber.next()[2], int(reader.ask("GET", key))) == (key, number)
        assert [clients[number % 4].next() for _ in range(8)][-1] == [b"OK", 4] * 3
    scripts = [("EVAL", COUNTING, 1, key, channel) for key in "abc"]
    assert clients[0].pipeline(("MULTI",), *scripts, ("EXEC",))[-1] == [40] * 3


def test_suppressed_replies_stay_suppressed(cluster, channel):
    subscribe_everywhere(cluster, channel)
    client, publish = cluster.connect(0), ("PUBLISH", channel, 1)
    client.post(publish, ("CLIENT", "REPLY", "OFF"), publish, ("MULTI",), publish, ("EXEC",))
    client.post(("CLIENT", "REPLY", "ON"), ("CLIENT", "REPLY", "SKIP"), publish, publish, ("QUIT",))
    assert [client.next() for _ in range(4)] == [4, b"OK", 4, b"OK"]


@pytest.mark.parametrize("way", ["plain", "transaction", "script"])
def test_messages_keep_the_order_of_their_replies(cluster, channel, way):
    subscribers = subscribe_everywhere(cluster, channel)
    clients = [cluster.connect(node) for node in range(4)]
    for number in range(400):
        publish, key = ("PUBLISH", channel, number), "abc"[number % 3]
        requests = {
            "plain": [publish],
            "transaction": [("MULTI",), ("INCR", key), publish, ("EXEC",)],
            "script": [("EVAL", SCRIPT, 1, key, channel, number)],
        }
        clients[number % 4].pipeline(*requests[way])
    for subscriber in subscribers:
        assert [int(subscriber.next()[2]) for _ in range(400)] == list(range(400))


def test_a_subscriber_finds_what_the_pipeline_wrote_before(cluster, at, channel):
    subscriber, client = cluster.connect(at, ("SUBSCRIBE", channel)), cluster.connect(at)
    for number in range(50):
        client.post(("SET", "c", number), ("PUBLISH", channel, number))
        assert subscriber.next()[2] == cluster.admins[1].ask("GET", "c")
        assert [client.next(), client.next()] == [b"OK", 1]


def test_a_paused_or_dead_node_is_not_waited_for(start_cluster, channel):
    """Waiting for it each time, or until it has failed, would exceed the test's time limit."""
    cluster = start_cluster("--cluster-node-timeout", "600000")
    *_, behind = subscribe_everywhere(cluster, channel)
    client, leaving = cluster.connect(0), cluster.connect(0)
    cluster.nodes[3].pause()
    leaving.post(("PUBLISH", "nobody", 1))
    leaving.socket.close()
    assert [client.ask("PUBLISH", channel, number) for number in range(1000)] == [3] * 1000
    cluster.nodes[3].resume()
    assert [int(behind.next()[2]) for _ in range(1000)] == list(range(1000))
    wait_until(lambda: client.ask("PUBLISH", channel, 1) == 4, "it is counted again")
    cluster.nodes[3].pause()
    client.post(("PUBLISH", channel, 1))
    cluster.nodes[3].kill()
    assert [client.next(), client.ask("PUBLISH", channel, 1)] == [3, 3]


def test_counts_within_replies_that_wait_for_replicas(start_cluster, channel):
    cluster = start_cluster()
    subscribe_everywhere(cluster, channel, 3)
    assert cluster.admins[1].ask("CONFIG", "SET", "min-replicas-to-acknowledge", 1) == b"OK"
    client, publish = cluster.connect(1), ("PUBLISH", channel, 1)
    wait_until(lambda: client.ask("SET", "c", 1) == b"OK", "the replica confirms writes")
    requests = [("MULTI",), publish, ("SET", "c", 1), publish, ("EXEC",), publish]
    assert client.pipeline(*requests * 20) == [b"OK", *[b"QUEUED"] * 3, [12, b"OK", 12], 12] * 20
    assert cluster.admins[1].ask("CONFIG", "SET", "min-replicas-acknowledge-timeout", 100) == b"OK"
    cluster.nodes[3].pause()
    *_, failed, counted = client.pipeline(*requests)
    assert (failed.split()[0], counted) == ("-UNCONFIRMED", 9)
    cluster.nodes[3].resume()


def test_a_script_gets_the_current_count_of_the_cluster(cluster, at, channel):
    client, script = cluster.connect(at), f"{COUNTING} -- {channel}"
    request = ("EVAL", script, 1, "c", channel)
    subscribers = subscribe_everywhere(cluster, channel, 2)
    assert client.ask(*request) == 80
    assert cluster.direct(1).ask(*request) == 20
    cluster.connect(2, ("PSUBSCRIBE", b"*" + channel))
    by_name = ("EVALSHA", client.ask("SCRIPT", "LOAD", script).upper(), 0, channel)
    assert client.pipeline(*[request, ("GET", "a"), by_name] * 5) == [90, None, 90] * 5
    subscribers[0].post(("UNSUBSCRIBE",))
    wait_until(lambda: subscribers[0].next()[0] == b"unsubscribe")
    clients = [cluster.connect(at, ("SELECT", number % 2)) for number in range(8)]
    for each in clients:
        each.post(request, request)
    clients.pop().socket.close()
    assert [each.next() for each in clients * 2] == [80] * 14


@pytest.mark.parametrize("setup", [("PING",), ("WATCH", "c")], ids=["plain", "watched"])
def test_a_queued_script_counts_as_of_exec(cluster, at, channel, setup):
    queued = [("EVAL", script, 1, "c", channel, 1) for script in (f"{COUNTING} -- {channel}", SCRIPT)]
    client = cluster.connect(at, setup, ("MULTI",), *queued, ("PUBLISH", channel, 1))
    subscribe_everywhere(cluster, channel)
    assert client.ask("EXEC") == [40, b"done", 4]


def test_a_function_gets_the_count_of_the_cluster(cluster, at, channel):
    library = f"#!lua name=news\nredis.register_function('send', function(_, ARGV) {COUNTING} end)"
    client = cluster.connect(at, ("FUNCTION", "LOAD", "REPLACE", library))
    subscribe_everywhere(cluster, channel)
    assert [client.ask("FCALL", "send", 1, key, channel) for key in "abc"] == [40] * 3


def test_scripts_that_compute_the_name_of_the_command(cluster, at, channel):
    subscribe_everywhere(cluster, channel)
    client, call = cluster.connect(at), "redis.call('PUB' .. 'LISH', ARGV[1], 1)"
    assert client.ask("EVAL", "return redis.call(unpack(ARGV))", 1, "c", "Publish", channel, 1) == 4
    assert "Write redis.call('PUBLISH'" in client.ask("EVAL", f"return {call}", 1, "c", channel)
    assert client.ask("EVAL", f"{call} return 1", 1, "c", channel) == 1
    assert "Error compiling" in client.ask("EVAL", COUNTING + ")", 1, "c", channel)


def test_only_scripts_that_use_the_count_need_every_node(start_cluster, channel):
    cluster = start_cluster("--cluster-node-timeout", "600000", "--rename-command", "PUBLISH SEND")
    subscribe_everywhere(cluster, channel)
    counting, ignoring = (script.replace("PUBLISH", "send") for script in (COUNTING, SCRIPT))
    client, request = cluster.connect(0), ("EVAL", counting, 1, "a", channel)
    assert client.ask(*request) == 40
    cluster.nodes[3].pause()
    for _ in range(100):
        assert f"node {cluster.ids[3].decode()} has not reported" in client.ask(*request)
    assert client.ask("EVAL", ignoring, 1, "a", channel, 1) == b"done"
    cluster.nodes[3].resume()
    wait_until(lambda: client.ask(*request) == 40, "it is counted again")
    cluster.nodes[3].kill()
    assert client.ask(*request) == 30
