"""String and key commands do the same whether or not they are pipelined, expiry included."""

import random

import pytest

from seeded import slow_after

NUMBERS = (b"1", b"-5", b"9223372036854775807", b"-9223372036854775808", b"1.5", b"07")


def _request(rng: random.Random) -> list[bytes]:
    keys = [b"k%d" % rng.randrange(6) for _ in range(rng.choice([1, 2, 5]))]
    key = keys[0]
    values = [rng.choice([b"v", b"12", b"", b"x" * 20_000]) for _ in keys]
    return rng.choice(
        [
            [b"SET", key, values[0]],
            [b"SET", key, values[0], b"PX", b"%d" % rng.randrange(1, 60)],
            [b"SET", key, values[0], rng.choice([b"EX", b"px", b"XX"]), rng.choice(NUMBERS)],
            [b"SETEX", key, rng.choice(NUMBERS), values[0]],
            [b"PSETEX", key, b"%d" % rng.randrange(60), values[0]],
            [b"GET", key],
            [b"MSET", *(arg for pair in zip(keys, values, strict=True) for arg in pair)],
            [b"MSET", *keys],
            [b"MGET", *keys],
            [b"INCR", key],
            [b"DECR", key],
            [b"INCRBY", key, rng.choice(NUMBERS)],
            [b"DECRBY", key, rng.choice(NUMBERS)],
            [b"APPEND", key, b"1"],
            [b"SETRANGE", key, b"1", b"2"],
            [b"DEL", *keys],
            [b"UNLINK", *keys],
            [b"EXISTS", *keys],
            [b"PEXPIRE", key, b"%d" % rng.randrange(1, 60)],
            [b"EXPIRE", key, rng.choice([b"0", b"1", b"100", b"-1", b"x", b"9223372036854775807"])],
            [b"EXPIRE", key, b"50", rng.choice([b"NX", b"GT"])],
            [b"SET", key, values[0], rng.choice([b"NX", b"nx", b"XX", b"GET", b"KEEPTTL"])],
            [b"SET", key, values[0], b"NX", b"PX", rng.choice([b"40", b"0", b"x"])],
            [b"set", key, values[0], b"EX", b"1", rng.choice([b"NX", b"XX"])],
            [b"PERSIST", key],
            [b"TTL", key],
            [b"PTTL", key],
            [b"LPUSH", key, b"x"],
            [b"HSET", key, b"f", b"x"],
            [b"PING"],
            [b"PING", b"hello"],
            [b"DBSIZE"],
        ]
    )


@pytest.mark.parametrize("seed", slow_after(7, range(30)))
def test_pipelining_changes_nothing(compare, seed):
    compare(seed, _request)
