"""PUBLISH and SPUBLISH give publishers and subscribers the same on both paths."""

from __future__ import annotations

import random
import socket
from typing import Any

import pytest

from node.dispatch import pubsub
from node.resp.encode import command
from node.net.connection import Connection

_CHANNELS = [b"a", b"b", b"ab", b"c"]


class _Client:
    """One more client of a peer's node."""

    def __init__(self, peer: Any) -> None:
        self.peer = peer
        self.socket, ours = socket.socketpair()
        ours.setblocking(False)
        self.socket.setblocking(False)
        self.connection = peer.node.server.connect(ours, "127.0.0.1:3", "127.0.0.1:2")

    def send(self, *requests: list[bytes]) -> None:
        self.socket.sendall(b"".join(map(command, requests)))
        while self.peer.node.reactor.turn():
            pass

    def received(self) -> bytes:
        try:
            return self.socket.recv(1 << 20)
        except BlockingIOError:
            return b""

    def close(self) -> None:
        self.connection.fail("the test is over")
        self.socket.close()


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


@pytest.mark.parametrize("seed", range(10))
def test_both_paths_agree(new_peer: Any, seed: int) -> None:
    rng = random.Random(seed)
    peers = [new_peer(True), new_peer(False)]
    clients = [[_Client(peer) for _ in range(6)] for peer in peers]
    for number in range(0, 6, 2):
        for each in clients:
            each[number].send([b"HELLO", b"3"])
    for _ in range(60):
        number = rng.randrange(6)
        requests = [
            _subscription(rng) if rng.random() < 0.5 else _request(rng) for _ in range(rng.choice([1, 5]))
        ]
        for each in clients:
            each[number].send(*requests)
        heard = [[client.received() for client in each] for each in clients]
        assert heard[0] == heard[1], requests
    for each in clients:
        for client in each:
            client.close()
    for name in ("commands_processed", "output_bytes", "error_replies"):
        assert getattr(peers[0].node.stats, name) == getattr(peers[1].node.stats, name), name


def test_a_message_goes_without_python(new_peer: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    peer = new_peer(True)
    client = _Client(peer)
    client.send([b"SUBSCRIBE", b"c"])
    client.received()
    monkeypatch.setattr(Connection, "serve", lambda *_: pytest.fail("Python was asked"))
    requests = [[b"PUBLISH", b"c", b"m"], [b"PUBLISH", b"d", b"m"], [b"SPUBLISH", b"c", b"m"]]
    assert peer.exchange([b"".join(map(command, requests))]) == b":1\r\n:0\r\n:0\r\n"
    assert client.received() == b"*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\nm\r\n"
    client.close()


def test_who_publishes_to_very_many_goes_on_in_the_next_turn(new_peer: Any) -> None:
    peer = new_peer(True)
    client = _Client(peer)
    client.send([b"SUBSCRIBE", b"c"])
    peer.exchange([command([b"PUBLISH", b"c", b"m"])])
    peer.node.pubsub.queued = pubsub.TURN_MESSAGES - 5
    replies = peer.exchange([command([b"PUBLISH", b"c", b"m"]) * 9])
    assert replies == b":1\r\n" * 5
    assert peer.connection.session.blocked is not None
    peer.node.timers.run_due(peer.node.clock.now_ms)
    peer.node.reactor.settle()
    assert peer.exchange([command([b"PUBLISH", b"d", b"m"])]) == b":1\r\n" * 4 + b":0\r\n"
    client.close()


@pytest.mark.parametrize("compiled", [True, False])
def test_messages_of_earlier_turns_hold_nobody_back(new_peer: Any, compiled: bool) -> None:
    peer = new_peer(compiled)
    client = _Client(peer)
    client.send([b"SUBSCRIBE", b"c"])
    peer.exchange([command([b"PUBLISH", b"c", b"m"])])
    peer.node.pubsub.queued = pubsub.TURN_MESSAGES - 5
    peer.node.clock.now_ms += 1
    assert peer.exchange([command([b"PUBLISH", b"c", b"m"]) * 9]) == b":1\r\n" * 9
    assert peer.node.pubsub.queued == 9
    client.close()
