"""Requests that split, join and free the parts of large collections, which a snapshot's shadows share."""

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
        f"'XSETID', k, '1-' .. {LENGTH} + n",
        "'XREADGROUP', 'GROUP', 'g', r % 3, 'COUNT', 1, 'STREAMS', k, '>'",
        "'XACK', k, 'g', '1-' .. n",
    ),
    "pending": (
        "'XADD', k, '1-*', 'f', text",
        "'XREADGROUP', 'GROUP', 'g', (n + r) % 3, 'COUNT', 1, 'STREAMS', k, '>'",
        "'XREADGROUP', 'GROUP', 'g', r % 3, 'COUNT', 2, 'STREAMS', k, '1-' .. n",
        "'XREADGROUP', 'GROUP', 'g', r % 4, 'COUNT', 1, 'CLAIM', 0, 'STREAMS', k, '>'",
        "'XACK', k, 'g', '1-' .. n",
        "'XACK', k, 'g', '1-' .. n + math.floor(n / 7)",
        "'XACKDEL', k, 'g', 'IDS', 1, '1-' .. n",
        "'XDELEX', k, 'DELREF', 'IDS', 1, '1-' .. n",
        "'XCLAIM', k, 'g', r % 4, 0, '1-' .. n, 'FORCE'",
        "'XAUTOCLAIM', k, 'g', r % 4, 0, '1-' .. n, 'COUNT', 2",
        "'XNACK', k, 'g', 'SILENT', 'IDS', 1, '1-' .. n, 'FORCE'",
        "'XGROUP', 'SETID', k, 'g', '1-' .. n",
        "'XGROUP', 'DELCONSUMER', k, 'g', r % 3",
        "'XGROUP', 'DESTROY', k, 'g'",
    ),
    "producers": (
        "'XADD', k, '1-*', 'f', text",
        "'XIDMPRECORD', k, n % 40, text .. r, '1-' .. n",  # expired, so that XADD frees it
        "'XADD', k, 'IDMP', r % 50, text, '*', 'f', text",
        "'XADD', k, 'IDMP', n % 50, text .. 0, '*', 'f', text",
        "'XCFGSET', k, 'IDMP-MAXSIZE', r + 1",
    ),
}
"""By key. The first one adds an element, and in the last two streams the second one refers to it."""


def _loop(key: str, change: str, *numbers: int) -> Request:
    return [b"EVAL", (_LOOP % change).encode(), b"1", key.encode(), *(b"%d" % each for each in numbers)]


def created(key: str) -> Step:
    added, referred = (_loop(key, change, 1, LENGTH, 1, 0) for change in CHANGES[key][:2])
    group = [b"XGROUP", b"CREATE", key.encode(), b"g", b"0"]
    lasting = [b"XCFGSET", key.encode(), b"IDMP-DURATION", b"86400"]
    rest = {"stream": [group], "pending": [group, referred], "producers": [lasting, referred]}
    return [[b"DEL", key.encode()], added, *rest.get(key, [])]


def changed(rng: random.Random, key: str) -> Step:
    if rng.random() < 0.05:
        lines = ("DEL {}", f"PEXPIREAT {{}} {FAR_MS}", "RENAME {} other", "RENAME other {}", "COPY {} other")
        return [rng.choice(lines).format(key).encode().split()]
    span = rng.choice((0, 0, 10, 300, LENGTH - 100))
    first, stride = rng.randrange(LENGTH - span), rng.choice((1, 1, 2, 50))
    return [_loop(key, rng.choice(CHANGES[key]), first, first + span, stride, rng.randrange(1000))]
