"""The checksum of RDB."""

import random

import crcmod

from node.formats.rdb.crc64 import crc64

reference = crcmod.mkCrcFun(0x1AD93D23594C935A9, initCrc=0, rev=True)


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
        assert crc64(data, before) == reference(data, before)


def test_every_entry_of_the_eight_tables() -> None:
    for position in range(8):
        for byte in range(256):
            data = (byte << 8 * position).to_bytes(8, "little")
            assert crc64(data) == reference(data)
