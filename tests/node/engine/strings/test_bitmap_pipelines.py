"""Bitmap commands do the same whether or not they are pipelined, with any offsets and sizes."""

import random

import pytest

from node.resp.encode import command
from seeded import slow_after

ODD = (
    *b"-1 -9223372036854775808 9223372036854775807 9223372036854775808 18446744073709551615".split(),
    *b"4294967296 8388607 8388608 007 x -0 +1".split(),
    b"",
)
VALUES = (
    b"",
    b"\0",
    b"a",
    b"12",
    b"-5",
    b"x" * 19,
    b"\xff" * 40,
    b"\0" * 100 + b"\1",
    b"z" * 5000,
    b"y" * 20_000,
)


def _offset(rng: random.Random) -> bytes:
    if rng.random() < 0.15:
        return rng.choice(ODD)
    return b"%d" % rng.choice([rng.randrange(-30, 30), rng.randrange(1000), rng.randrange(170_000)])


def _request(rng: random.Random) -> list[bytes]:
    keys = [rng.choice([b"a", b"b", b"long", b"longer", b"missing"]) for _ in range(rng.choice([1, 2, 3]))]
    key = keys[0]
    bit = rng.choice([b"0", b"1", b"0", b"1", b"2", b"01"])
    unit = rng.choice([[], [b"BIT"], [b"byte"], [b"bits"]])
    return rng.choice(
        [
            [b"SETBIT", key, _offset(rng), bit],
            [b"SETBIT", key, _offset(rng), bit],
            [b"SETBIT", key, b"%d" % rng.randrange(20), bit],
            [b"GETBIT", key, _offset(rng)],
            [b"GETBIT", key, b"4294967295"],
            [b"BITCOUNT", key],
            [b"BITCOUNT", key, _offset(rng)],
            [b"BITCOUNT", key, _offset(rng), _offset(rng), *unit],
            [b"BITPOS", key, bit],
            [b"BITPOS", key, bit, _offset(rng)],
            [b"BITPOS", key, bit, _offset(rng), _offset(rng), *unit],
            [
                b"BITOP",
                rng.choice([b"AND", b"or", b"XOR", b"NOT", b"NOR"]),
                rng.choice([b"a", b"text"]),
                *keys,
            ],
            [b"BITOP", b"NOT", b"b", key],
            [b"SET", key, rng.choice(VALUES)],
            [b"SET", key, rng.choice(VALUES), b"PX", b"30"],
            [b"APPEND", key, rng.choice(VALUES)],
            [b"OBJECT", b"ENCODING", key],
            [b"GET", key],
            [b"PTTL", key],
            [b"LPUSH", rng.choice([b"a", b"list"]), b"x"],
        ]
    )


@pytest.mark.parametrize("seed", slow_after(10, range(40)))
def test_pipelining_changes_nothing(compare, seed):
    compare(seed, _request)


def test_the_last_bit_that_a_string_may_have(new_peer):
    """Not among the random requests, since BITOP would copy the 512 MB again and again."""
    asked = b"SETBIT a 4294967295 1|GETBIT a 4294967295|GETBIT a 4294967294|STRLEN a|DEL a"
    replies = new_peer().exchange([command(request.split()) for request in asked.split(b"|")])
    assert replies == b":0\r\n:1\r\n:0\r\n:536870912\r\n:1\r\n"


def test_a_pipeline_that_grows_a_bitmap(new_peer):
    peer = new_peer()
    asked = b"SETBIT a 7 1|SETBIT a 100000 1|GETBIT a 7|BITCOUNT a|BITPOS a 1 1|BITOP AND b a a|STRLEN b"
    requests = [command(request.split()) for request in asked.split(b"|")[:-1]]
    assert peer.exchange([b"".join(requests)]) == b":0\r\n:0\r\n:1\r\n:2\r\n:100000\r\n:12501\r\n"
