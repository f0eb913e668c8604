"""Strings as arrays of bits, against a model that is a text of ones and zeros."""

import random
from functools import reduce
from operator import or_
from typing import Any

import pytest

PIECE = 32 * 1024
LENGTHS = [0, 1, 2, 7, PIECE - 1, PIECE, PIECE + 1, 2 * PIECE + 3]


def _unpacked(data: bytes) -> str:
    return format(int.from_bytes(b"\1" + data, "big"), "b")[1:]


def _sparse(rng: random.Random, length: int) -> bytes:
    """Mostly zero bytes, or mostly ones, or noise."""
    data = bytearray(rng.choice([bytes(length), b"\xff" * length, rng.randbytes(length)]))
    for _ in range(rng.randint(0, 3)):
        if length:
            data[rng.randrange(length)] = rng.randrange(256)
    return bytes(data)


@pytest.mark.parametrize("length", LENGTHS[1:])
def test_counting_and_searching_agree_with_a_text_of_bits(client: Any, length: int) -> None:
    rng = random.Random(length)
    size = length * 8
    edges = [0, 1, 7, 8, 9, PIECE * 8 - 1, PIECE * 8, PIECE * 8 + 1, size - 9, size - 8, size - 1]
    for _ in range(12):
        data = _sparse(rng, length)
        model = _unpacked(data)
        client.call("SET", "k", data)
        for _ in range(6):
            start, last = (min(max(rng.choice(edges), 0), size - 1) for _ in range(2))
            part = model[start : last + 1]
            assert client.call("BITCOUNT", "k", start, last, "BIT") == part.count("1")
            for bit in "01":
                assert client.call("BITPOS", "k", bit, start, last, "BIT") == model.find(bit, start, last + 1)


@pytest.mark.parametrize("operation", ["AND", "OR", "XOR", "NOT"])
def test_combining_agrees_with_bytes_one_by_one(client: Any, operation: str) -> None:
    rng = random.Random(operation)
    for _ in range(25):
        sources = [
            _sparse(rng, rng.choice(LENGTHS)) for _ in range(1 if operation == "NOT" else rng.randint(1, 20))
        ]
        for number, source in enumerate(sources):
            client.call("SET", number, source)
        size = max(map(len, sources))
        numbers = [int.from_bytes(source.ljust(size, b"\0"), "big") for source in sources]
        expected = numbers[0]
        for number in numbers[1:]:
            if operation == "AND":
                expected &= number
            elif operation == "OR":
                expected |= number
            else:
                expected ^= number
        if operation == "NOT":
            expected ^= (1 << size * 8) - 1
        assert client.call("BITOP", operation, "target", *range(len(sources))) == size
        assert (client.call("GET", "target") or b"") == expected.to_bytes(size, "big")
        assert [client.call("GET", number) for number in range(len(sources))] == sources


@pytest.mark.parametrize("operation", ["DIFF", "DIFF1", "ANDOR"])
def test_the_first_string_is_combined_with_all_others(client: Any, operation: str) -> None:
    rng = random.Random(operation)
    for _ in range(60):
        sources = [rng.randbytes(rng.choice(LENGTHS)) for _ in range(rng.randint(2, 4))]
        client.call("MSET", *(arg for pair in enumerate(sources) for arg in pair))
        size = max(map(len, sources))
        first, *rest = [int.from_bytes(source.ljust(size, b"\0"), "big") for source in sources]
        others = reduce(or_, rest)
        expected = {"DIFF": first & ~others, "DIFF1": others & ~first, "ANDOR": first & others}[operation]
        assert client.call("BITOP", operation, "target", *range(len(sources))) == size
        assert (client.call("GET", "target") or b"") == expected.to_bytes(size, "big")


def test_bits_are_set_and_read_one_by_one(client: Any) -> None:
    rng = random.Random(1)
    model = [0] * 300
    for _ in range(500):
        offset, bit = rng.randrange(300), rng.randrange(2)
        assert client.call("SETBIT", "k", offset, bit) == model[offset]
        model[offset] = bit
    assert [client.call("GETBIT", "k", offset) for offset in range(300)] == model
    assert client.call("GETBIT", "k", 10**9) == 0


def test_fields_of_any_width_and_offset_keep_their_values_and_their_neighbours(client: Any) -> None:
    rng = random.Random(2)
    for _ in range(2000):
        signed = rng.random() < 0.5
        width, offset = rng.randint(1, 64 if signed else 63), rng.randrange(90)
        low, high = (-(1 << width - 1), (1 << width - 1) - 1) if signed else (0, (1 << width) - 1)
        number = rng.choice([low, high, rng.randint(low, high)])
        data = rng.randbytes(20)
        client.call("SET", "k", data)
        model, written = _unpacked(data), f"{number % (1 << width):0{width}b}"
        field = ("iu"[not signed] + str(width), offset)
        assert client.call("BITFIELD", "k", "SET", *field, number, "GET", *field)[1] == number
        assert _unpacked(client.call("GET", "k")) == model[:offset] + written + model[offset + width :]


def test_a_field_over_the_end_reads_zeros(client: Any) -> None:
    client.call("SET", "k", b"\xff")
    fields = ("GET", "u8", 4, "GET", "i4", 4, "GET", "i64", 1000)
    assert client.call("BITFIELD_RO", "k", *fields) == [0xF0, -1, 0]
    assert client.call("STRLEN", "k") == 1


@pytest.mark.parametrize(
    ("field", "old", "increment", "wrapped", "saturated"),
    [
        ("i8", 127, 1, -128, 127),
        ("i8", -128, -1, 127, -128),
        ("i8", 100, 1000, (100 + 1000 + 128) % 256 - 128, 127),
        ("u8", 255, 1, 0, 255),
        ("u8", 0, -1, 255, 0),
        ("u8", 200, 100, 44, 255),
        ("i64", 2**63 - 1, 1, -(2**63), 2**63 - 1),
        ("i64", -(2**63), -(2**63), 0, -(2**63)),
        ("u63", 5, -(2**63), 5, 0),
    ],
)
def test_sums_that_do_not_fit(
    client: Any, field: str, old: int, increment: int, wrapped: int, saturated: int
) -> None:
    for overflow, new in (("WRAP", wrapped), ("SAT", saturated), ("FAIL", None)):
        client.call("BITFIELD", "k", "SET", field, 0, old)
        assert client.call("BITFIELD", "k", "OVERFLOW", overflow, "INCRBY", field, 0, increment) == [new]
        assert client.call("BITFIELD", "k", "GET", field, 0) == [old if new is None else new]


def test_an_unsigned_field_takes_negative_numbers_for_large_ones(client: Any) -> None:
    def stored(overflow: str, number: int) -> tuple[Any, Any]:
        reply = client.call("BITFIELD", "k", "OVERFLOW", overflow, "SET", "u8", 0, number, "GET", "u8", 0)
        return tuple(reply)

    assert stored("SAT", -1) == (0, 255)
    assert stored("WRAP", -2) == (255, 254)
    assert stored("FAIL", -1) == (None, 254)
    assert stored("FAIL", 255) == (254, 255)
