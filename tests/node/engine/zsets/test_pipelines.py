"""Sorted set commands do the same whether or not they are pipelined."""

import random

import pytest

from node.resp.encode import RESP2, RESP3
from seeded import slow_after

SCORES = (
    *b"0 -0 1 2 -17 000012 0.1 3.25 1e3 1e-9 123456789012345678 inf -inf nan".split(),
    *b"1e400 0.0 +5 1_0 .5 5. 1e 0x10".split(),
    b"",
    b" 1",
)
MEMBERS = (b"", b"a", b"b", b"ab", b"caf\xc3\xa9", b"12", b"x" * 65)
ESCAPED = (b"\xff", b"a\xfe", b"\xfd\x00")


def _member(rng: random.Random, key: bytes) -> bytes:
    if key == b"long":
        return b"%d" % rng.randrange(3000)
    return rng.choice((*MEMBERS, *ESCAPED)) if key == b"odd" else rng.choice(MEMBERS[:-1])


def _request(rng: random.Random) -> list[bytes]:
    key = rng.choice([b"short", b"long", b"odd", b"text"])
    score = rng.choice(SCORES) if rng.random() < 0.3 else b"%d" % rng.randrange(20)
    count = rng.randrange(1, 100) if key == b"long" else rng.randrange(1, 4)
    entries = [arg for _ in range(count) for arg in (b"%d" % rng.randrange(50), _member(rng, key))]
    first, last = b"%d" % rng.randrange(-100, 100), b"%d" % rng.randrange(-100, 100)
    scores = rng.choice([[], [b"WITHSCORES"], [b"withscores"], [b"REV"]])
    return rng.choice(
        [
            [b"ZADD", key, score, _member(rng, key)],
            [b"ZADD", key, *entries],
            [b"ZADD", key, *entries],
            [b"ZADD", key, rng.choice([b"NX", b"GT", b"CH", b"INCR"]), score, _member(rng, key)],
            [b"ZINCRBY", key, score, _member(rng, key)],
            [rng.choice([b"ZPOPMIN", b"ZPOPMAX"]), key],
            [b"ZPOPMAX", key, b"2"],
            [b"ZREM", key, _member(rng, key)],
            [b"ZCARD", key],
            [b"ZSCORE", key, _member(rng, key)],
            [b"ZRANK", key, _member(rng, key)],
            [b"ZRANGE", key, first, last, *scores],
            [b"ZRANGE", key, b"0", b"-1", *scores],
            [b"ZREMRANGEBYRANK", key, first, last],
            [b"COPY", key, b"other", b"REPLACE"],
            [b"SET", b"text", b"no set"],
        ]
    )


@pytest.mark.parametrize("seed", slow_after(5, range(20)))
def test_pipelining_changes_nothing(compare, seed):
    compare(seed, _request, (RESP2, RESP3)[seed % 2])
