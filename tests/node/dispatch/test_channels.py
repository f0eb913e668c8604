"""PUBLISH and SPUBLISH: what publishers and subscribers get, and how publishers share a turn."""

import random
from typing import Any

import pytest

from node.dispatch import pubsub
from node.resp.encode import command
from seeded import slow_after

_CHANNELS = [b"a", b"b", b"ab", b"c"]


def _request(rng: random.Random) -> list[bytes]:
    channel = rng.choice(_CHANNELS)
    return rng.choice(
        [
            [b"PUBLISH", channel, b"m%d" % rng.randrange(99)],
            [b"publish", channel, b"x" * rng.choice([0, 20_000])],
            [b"SPUBLISH", channel, b"s"],
            [b"SET", channel, b"v"],
            [b"PUBLISH", channel],
        ]
    )


def _subscription(rng: random.Random) -> list[bytes]:
    kind = rng.choice(
        [b"SUBSCRIBE", b"PSUBSCRIBE", b"SSUBSCRIBE", b"UNSUBSCRIBE", b"PUNSUBSCRIBE", b"SUNSUBSCRIBE"]
    )
    return [kind, rng.choice([b"a*", b"*b", b"?", *_CHANNELS])]


@pytest.mark.parametrize("seed", slow_after(4, range(10)))
def test_pipelining_changes_nothing(new_peer: Any, seed: int) -> None:
    rng = random.Random(seed)
    peers = [new_peer(), new_peer()]
    pipelined, one_by_one = sides = [[peer.another() for _ in range(6)] for peer in peers]
    for side in sides:
        for client in side[::2]:
            client.exchange([command([b"HELLO", b"3"])])
    for _ in range(60):
        number = rng.randrange(6)
        requests = [command(rng.choice([_subscription, _request])(rng)) for _ in range(rng.choice([1, 5]))]
        pipelined[number].send(b"".join(requests))
        for request in requests:
            one_by_one[number].send(request)
        assert [each.received() for each in pipelined] == [each.received() for each in one_by_one], requests
    for name in ("commands_processed", "output_bytes", "error_replies"):
        assert getattr(peers[0].node.stats, name) == getattr(peers[1].node.stats, name), name


def test_a_message_reaches_only_the_subscribers_of_its_channel(new_peer: Any) -> None:
    peer = new_peer()
    client = peer.another()
    client.exchange([command([b"SUBSCRIBE", b"c"])])
    requests = [[b"PUBLISH", b"c", b"m"], [b"PUBLISH", b"d", b"m"], [b"SPUBLISH", b"c", b"m"]]
    assert peer.exchange([b"".join(map(command, requests))]) == b":1\r\n:0\r\n:0\r\n"
    assert client.received() == b"*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\nm\r\n"


def test_a_client_that_publishes_to_very_many_continues_in_the_next_turn(new_peer: Any) -> None:
    peer = new_peer()
    client = peer.another()
    client.exchange([command([b"SUBSCRIBE", b"c"])])
    peer.exchange([command([b"PUBLISH", b"c", b"m"])])
    peer.node.pubsub.queued = pubsub.TURN_MESSAGES - 5
    replies = peer.exchange([command([b"PUBLISH", b"c", b"m"]) * 9])
    assert replies == b":1\r\n" * 5
    assert peer.client.blocked is not None
    peer.node.timers.run_due(peer.node.clock.now_ms)
    peer.node.loop.end_turn()
    assert peer.exchange([command([b"PUBLISH", b"d", b"m"])]) == b":1\r\n" * 4 + b":0\r\n"


def test_messages_of_earlier_turns_hold_nobody_back(new_peer: Any) -> None:
    peer = new_peer()
    client = peer.another()
    client.exchange([command([b"SUBSCRIBE", b"c"])])
    peer.exchange([command([b"PUBLISH", b"c", b"m"])])
    peer.node.pubsub.queued = pubsub.TURN_MESSAGES - 5
    peer.node.clock.now_ms += 1
    assert peer.exchange([command([b"PUBLISH", b"c", b"m"]) * 9]) == b":1\r\n" * 9
    assert peer.node.pubsub.queued == 9


def test_many_clients_on_many_channels_are_subscribed_once_each(new_peer: Any) -> None:
    """More of both than are searched one by one."""
    rng, peer = random.Random(1), new_peer()
    clients, names = [peer.another() for _ in range(40)], [b"c%d" % number for number in range(40)]
    subscribed: list[set[bytes]] = [set() for _ in clients]
    for _ in range(400):
        number, chosen, joins = rng.randrange(len(clients)), rng.sample(names, 20), rng.random() < 0.75
        replies = clients[number].exchange([command([b"SUBSCRIBE" if joins else b"UNSUBSCRIBE", *chosen])])
        (subscribed[number].update if joins else subscribed[number].difference_update)(chosen)
        assert replies.endswith(b":%d\r\n" % len(subscribed[number]))
    for name in names:
        audience = sum(name in own for own in subscribed)
        assert peer.exchange([command([b"PUBLISH", name, b"m"])]) == b":%d\r\n" % audience
