"""Requests that split, join and free the parts of large collections, which a snapshot's shadows share."""

from __future__ import annotations

import random

from random_commands.generator import Request, Step

LENGTH = 3000
FAR_MS = 4_000_000_000_000

_LOOP = """for n = ARGV[1], ARGV[2], ARGV[3] do
    local k, r, text = KEYS[1], tonumber(ARGV[4]), string.rep('t', n %% 40) .. n
    redis.pcall(%s)
end"""
CHANGES = {
    "hash": (
        "'HSET', k, n, text .. r",
        "'HDEL', k, n",
        "'HINCRBY', k, 'c' .. n, r",
        f"'HPEXPIREAT', k, {FAR_MS} + n * r % 999, 'FIELDS', 1, n",
        "'HPERSIST', k, 'FIELDS', 1, n",
        "'HSETEX', k, 'KEEPTTL', 'FIELDS', 1, n, r",
    ),
    "set": ("'SADD', k, text", "'SREM', k, text", "'SPOP', k", "'SPOP', k, r"),
    "zset": (
        "'ZADD', k, n, text",
        "'ZREM', k, text",
        "'ZINCRBY', k, r, text",
        "'ZPOPMIN', k",
        "'ZPOPMAX', k",
        "'ZREMRANGEBYRANK', k, n, n + r",
    ),
    "list": (
        "'RPUSH', k, text",
        "'LPUSH', k, text",
        "'LPOP', k",
        "'RPOP', k",
        "'LMOVE', k, k, 'RIGHT', 'LEFT'",
        "'LSET', k, n, string.rep('s', r % 200)",
        "'LINSERT', k, 'BEFORE', text, r",
        "'LREM', k, 0, text",
        "'LTRIM', k, r % 300, -2",
    ),
    "stream": (
        "'XADD', k, '1-*', 'f', text",
        "'XDEL', k, '1-' .. n",
        "'XTRIM', k, 'MINID', '1-' .. n",
        "'XTRIM', k, 'MAXLEN', n + r",
        "'XREADGROUP', 'GROUP', 'g', r % 3, 'COUNT', 1, 'STREAMS', k, '>'",
        "'XACK', k, 'g', '1-' .. n",
    ),
}
"""By key. The first one adds an element."""


def _loop(key: str, change: str, *numbers: int) -> Request:
    return [b"EVAL", (_LOOP % change).encode(), b"1", key.encode(), *(b"%d" % each for each in numbers)]


def created(key: str) -> Step:
    group = [[b"XGROUP", b"CREATE", b"stream", b"g", b"0"]] if key == "stream" else []
    return [[b"DEL", key.encode()], _loop(key, CHANGES[key][0], 1, LENGTH, 1, 0), *group]


def changed(rng: random.Random, key: str) -> Step:
    if rng.random() < 0.05:
        lines = ("DEL {}", f"PEXPIREAT {{}} {FAR_MS}", "RENAME {} other", "RENAME other {}", "COPY {} other")
        return [rng.choice(lines).format(key).encode().split()]
    span = rng.choice((0, 0, 10, 300, LENGTH - 100))
    first, stride = rng.randrange(LENGTH - span), rng.choice((1, 1, 2, 50))
    return [_loop(key, rng.choice(CHANGES[key]), first, first + span, stride, rng.randrange(1000))]
