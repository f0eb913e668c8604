"""The checksum of RDB."""

from __future__ import annotations

import random

from node.rdb.crc64 import crc64


def bit_by_bit(data: bytes, crc: int) -> int:
    """The definition."""
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x95AC9329AC4BC9B5 if crc & 1 else 0)
    return crc


def test_check_value() -> None:
    """The published check value of CRC-64/Jones as Redis uses it."""
    assert crc64(b"123456789") == crc64(b"123456789", 0) == 0xE9C6D914C4B8D9CA
    assert crc64(b"") == 0


def test_continues_over_pieces() -> None:
    assert crc64(memoryview(b"6789"), crc64(bytearray(b"12345"))) == crc64(b"123456789")


def test_data_of_any_size() -> None:
    rng = random.Random(1)
    for size in (*range(400), 4096, 10_001):
        data, before = rng.randbytes(size), rng.getrandbits(64)
        assert crc64(data, before) == bit_by_bit(data, before)
