"""BITRANGEINTARRAY, which no peer has yet, against GETBIT and BITCOUNT."""

import random
from typing import Any

import pytest


@pytest.mark.parametrize("unit", ["BYTE", "BIT"])
def test_it_lists_the_bits_that_bitcount_counts(client: Any, unit: str) -> None:
    rng = random.Random(0)
    client.call("SET", "k", rng.randbytes(4) + bytes(40) + b"\xff" * 40 + rng.randbytes(4))
    bits = [client.call("GETBIT", "k", at) for at in range(88 * 8)]
    width = 8 if unit == "BYTE" else 1
    size = len(bits) // width
    for _ in range(100):
        start, end = rng.randint(-size, size + 9), rng.randint(-size, size + 9)
        first, last = (each + size if each < 0 else each for each in (start, end))
        within = range(first * width, min(last + 1, size) * width)
        request = ("BITRANGEINTARRAY", "k", start, end, unit)
        assert len(client.call(*request)) == client.call("BITCOUNT", *request[1:])
        for bit, options in ((1, []), (0, ["ZEROS"])):
            found, limit = [at for at in within if bits[at] == bit], rng.randint(1, 20)
            assert client.call(*request, *options) == found
            page = [at for at in found if at // width <= found[:limit][-1] // width]
            assert client.call(*request, "LIMIT", limit, *options) == page


def test_empty_results(client: Any) -> None:
    client.call("MSET", "k", "x", "empty", "")
    for arguments in ("k 0 -1 LIMIT 0", "k -5 -9", "none 0 9 ZEROS", "empty 0 -1 ZEROS"):
        assert client.call("BITRANGEINTARRAY", *arguments.split()) == []


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ("k 0 x", "ERR value is not an integer"),
        ("k 0 1 WORD", "ERR syntax"),
        ("k 0 1 LIMIT", "ERR syntax"),
        ("k 0 1 LIMIT -1", "ERR LIMIT"),
        ("list 0 1", "WRONGTYPE"),
    ],
)
def test_errors(client: Any, arguments: str, error: str) -> None:
    client.call("RPUSH", "list", "a")
    assert client.error("BITRANGEINTARRAY", *arguments.split()).startswith(error)
