"""Tracking clients get the same invalidations, whether or not requests are pipelined."""

import random
import re
from collections.abc import Callable

import hiredis
import pytest

from info_fields import info_fields
from node.resp.encode import command
from peers import Peer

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


def _exchange(peers: list[Peer], number: int, *pieces: bytes) -> list[bytes]:
    """What each client gets when one sends requests."""
    own = peers[number].exchange(pieces)
    return [own if nth == number else peer.received() for nth, peer in enumerate(peers)]


def _unbatched(data: bytes) -> tuple[bytes, set[bytes]]:
    """The replies, and the invalidated keys: a broadcast has all keys of a turn in one message."""
    replies, *messages = re.split(rb">2\r\n\$10\r\ninvalidate\r\n(?=\*)", data)
    keys: set[bytes] = set()
    for message in messages:
        reader = hiredis.Reader()
        reader.feed(message)
        keys.update(names := reader.gets())
        replies += message.removeprefix(command(names))
    return replies, keys


@pytest.mark.parametrize("mode", _MODES, ids=bytes.decode)
@pytest.mark.parametrize("seed", range(8))
def test_pipelining_changes_nothing(new_peer: Callable[[], Peer], seed: int, mode: bytes) -> None:
    """The first client tracks in this mode and the second in the default mode. The third writes, or gets the
    redirected messages.
    """
    rng = random.Random(seed)
    sides = [[peer, peer.another(), peer.another()] for peer in (new_peer(), new_peer())]
    for first, second, third in sides:
        third.exchange([b"XGROUP CREATE x g 0 MKSTREAM\r\n"])
        if b"REDIRECT" in mode:
            third.exchange([b"SUBSCRIBE __redis__:invalidate\r\n"])
        wanted = mode.replace(b"REDIRECT 3", b"REDIRECT %d" % third.client.id)
        assert first.exchange([b"HELLO 3\r\nCLIENT TRACKING ON %b\r\n" % wanted]).endswith(b"+OK\r\n")
        second.exchange([b"HELLO 3\r\nCLIENT TRACKING ON\r\n"])
    invalidations = 0
    for _ in range(150):
        number = rng.choice([0, 0, 0, 1, 1 if b"REDIRECT" in mode else 2])
        made = [_sent(rng) for _ in range(rng.choice([1, 1, 5]))]
        pipelined, one_by_one = (
            _exchange(sides[0], number, b"".join(made)),
            _exchange(sides[1], number, *made),
        )
        if b"BCAST" in mode:
            assert _unbatched(pipelined[0]) == _unbatched(one_by_one[0]), (number, made)
        else:
            assert pipelined[0] == one_by_one[0], (number, made)
        assert pipelined[1:] == one_by_one[1:], (number, made)
        invalidations += b"".join(pipelined).count(b"invalidate")
        for side in sides:
            side[0].node.clock.now_ms += 1
    kept = [info_fields(side[0].node.tracking.info_stats()) for side in sides]
    assert kept[0] == kept[1]
    assert invalidations
