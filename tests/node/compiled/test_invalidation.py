"""Clients that track are told the same, in the same order, by the data plane and by Python."""

from __future__ import annotations

import random
import re
import socket
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from node.resp.encode import command
from node.net.connection import Connection
from told import told_by

_MODES = [
    b"",
    b"NOLOOP",
    b"OPTIN",
    b"OPTOUT",
    b"OPTOUT NOLOOP",
    b"REDIRECT 3",
    b"BCAST",
    b"BCAST PREFIX {t}1 PREFIX l",
]
_SCRIPT = b"redis.call('GET', KEYS[1]) return redis.call('SET', KEYS[2], redis.call('EXISTS', KEYS[1]))"


def _request(rng: random.Random) -> list[bytes]:
    key, other = b"{t}%d" % rng.randrange(12), b"{t}%d" % rng.randrange(12)
    return rng.choice(
        [
            [b"GET", key],
            [b"GET", key, other],
            [b"MGET", key, other],
            [b"EXISTS", key, b"l"],
            [b"LRANGE", b"l", b"0", b"-1"],
            [b"LLEN", key],
            [b"SORT_RO", b"l", b"ALPHA"],
            [b"SET", key, b"1"],
            [b"SET", key, b"1", b"PX", b"4"],
            [b"INCR", key],
            [b"MSET", key, b"1", other, b"2"],
            [b"RENAME", key, other],
            [b"DEL", key, other],
            [b"EXPIRE", key, b"100"],
            [b"RPUSH", b"l", key],
            [b"LPOP", b"l", b"2"],
            [b"XADD", b"x", b"*", b"f", b"v"],
            [b"XREADGROUP", b"GROUP", b"g", b"c", b"COUNT", b"1", b"STREAMS", b"x", b">"],
            [b"XLEN", b"x"],
            [b"EVAL", _SCRIPT, b"2", key, other],
            [b"EVAL_RO", b"return redis.call('GET', KEYS[1])", b"1", key],
            [b"CLIENT", b"CACHING", rng.choice([b"YES", b"NO"])],
            [b"CLIENT", b"CACHING", rng.choice([b"YES", b"NO"])],
            [b"CLIENT", b"TRACKINGINFO"],
            [b"SELECT", b"%d" % rng.randrange(2)],
            [b"FLUSHDB"] if rng.random() < 0.2 else [b"PING"],
        ]
    )


def _sent(rng: random.Random) -> bytes:
    """One request, or a transaction."""
    if rng.random() < 0.8:
        return command(_request(rng))
    requests = [_request(rng) for _ in range(rng.randrange(4))]
    return b"".join(map(command, [[b"MULTI"], *requests, [b"EXEC"]]))


class Clients:
    """Several of one node: the first is the peer's own."""

    def __init__(self, peer: Any, count: int) -> None:
        self.peer = peer
        self.sockets = [peer.socket]
        self._connections = []
        for nth in range(1, count):
            theirs, ours = socket.socketpair()
            ours.setblocking(False)
            self.sockets.append(theirs)
            self._connections.append(peer.node.server.connect(ours, f"127.0.0.1:{nth}", "127.0.0.1:2"))

    def exchange(self, number: int, *requests: bytes) -> list[bytes]:
        """What each client gets when one sends requests."""
        got = []
        for nth, each in enumerate(self.sockets):
            self.peer.socket = each
            got.append(self.peer.exchange(list(requests) if nth == number else [b""]))
        self.peer.socket = self.sockets[0]
        return got

    def close(self) -> None:
        for connection in self._connections:
            connection.fail("the test is over")
        for each in self.sockets[1:]:
            each.close()


@pytest.fixture
def clients(new_peer: Callable[..., Any]) -> Iterator[Callable[..., Clients]]:
    made: list[Clients] = []

    def make(compiled: bool, count: int = 3) -> Clients:
        made.append(Clients(new_peer(compiled), count))
        return made[-1]

    yield make
    for each in made:
        each.close()


@pytest.mark.parametrize("mode", _MODES, ids=bytes.decode)
@pytest.mark.parametrize("seed", range(8))
def test_both_paths_tell_the_same(clients: Callable[..., Clients], seed: int, mode: bytes) -> None:
    """Two clients track, the second hears all of it as the first, and a third writes, too."""
    rng, sides = random.Random(seed), [clients(True), clients(False)]
    for side in sides:
        ids = [int(side.exchange(nth, b"CLIENT ID\r\n")[nth][1:-2]) for nth in range(3)]
        for nth in range(2):
            side.exchange(nth, b"HELLO 3\r\n")
        wanted = mode.replace(b"REDIRECT 3", b"REDIRECT %d" % ids[2])
        side.exchange(
            2,
            b"XGROUP CREATE x g 0 MKSTREAM\r\n",
            b"SUBSCRIBE __redis__:invalidate\r\n"[: 99 * (b"RED" in mode)],
        )
        side.exchange(0, b"CLIENT TRACKING ON %b\r\n" % wanted)
        side.exchange(1, b"CLIENT TRACKING ON\r\n")
    told = 0
    for _ in range(150):
        number = rng.choice([0, 0, 0, 1, 2 if b"RED" not in mode else 1])
        made = [_sent(rng) for _ in range(rng.choice([1, 1, 5]))]
        pieces = rng.choice([made, [b"".join(made)]])
        got = [[_without_ids(each) for each in side.exchange(number, *pieces)] for side in sides]
        assert got[0] == got[1], (number, pieces)
        told += b"".join(got[0]).count(b"invalidate")
        for side in sides:
            side.peer.node.clock.now_ms += 1
    kept = [told_by(side.peer.node.tracking.info_stats()) for side in sides]
    assert kept[0] == kept[1]
    assert told


def _without_ids(reply: bytes) -> bytes:
    return re.sub(rb"redirect\r\n:\d+", b"", reply)


@pytest.mark.parametrize("mode", _MODES, ids=bytes.decode)
def test_it_goes_without_python(
    clients: Callable[..., Clients], monkeypatch: pytest.MonkeyPatch, mode: bytes
) -> None:
    """For who tracks, and for whoever writes meanwhile."""
    side = clients(True)
    caches = {b"OPTIN": [b"YES"], b"OPTOUT": [b"NO"]}.get(mode[:6].strip(), [])
    side.exchange(0, b"HELLO 3\r\n", b"CLIENT TRACKING ON %b\r\n" % mode)
    side.exchange(0, b"EVAL 'return redis.call(\"GET\", KEYS[1])' 1 k\r\n")
    monkeypatch.setattr(Connection, "serve", lambda *_: pytest.fail("Python was asked"))
    for number in (2, 0):
        for request in (
            *([b"CLIENT", b"CACHING", word] for word in caches if not number),
            [b"GET", b"k"],
            [b"SET", b"k", b"1"],
            [b"EVAL", b'return redis.call("GET", KEYS[1])', b"1", b"k"],
        ):
            side.exchange(number, command(request))
        side.exchange(number, command([b"MULTI"]), command([b"GET", b"k"]), command([b"EXEC"]))
        side.exchange(number, b"".join(map(command, ([b"MULTI"], [b"SET", b"k", b"2"], [b"EXEC"]))))
