"""Estimates what Shoal's string-compression saves, from a random sample of any server's strings.

It follows the node's rules (`node.engine.strings.compressed`): a part of the sample becomes the dictionary,
and the rest is compressed with it.
"""

import random
from collections.abc import Sequence
from typing import NamedTuple

import lz4.block

from ctl.slots.plan.capacity import COMPRESSIBLE_BYTES
from ctl.snapshot import Member

SAMPLED_STRINGS = 1000
_THOROUGH_BYTES_MAX = 32 << 10
_DICTIONARY_BYTES = 65536
_END_BYTES = 2048
_HEAD_BYTES = 4
_LEVEL = 4


class StringSample:
    """A uniform sample of one database's string keys."""

    def __init__(self) -> None:
        self.count = 0
        self.keys: list[tuple[Member, bytes]] = []

    def offer(self, member: Member, name: bytes) -> None:
        self.count += 1
        if self.count <= SAMPLED_STRINGS:
            self.keys.insert(random.randrange(self.count), (member, name))
        elif (at := random.randrange(self.count)) < SAMPLED_STRINGS:
            self.keys[at] = member, name


class Estimate(NamedTuple):
    sampled_strings: int
    saved_bytes: int


def mean_saved_bytes(values: Sequence[bytes]) -> float:
    """`values` are in random order. At most half of them go into the dictionary."""
    dictionary, used = b"", 0
    while len(dictionary) < _DICTIONARY_BYTES and used < len(values) // 2:
        if len(value := values[used]) in COMPRESSIBLE_BYTES:
            dictionary += value[:_END_BYTES] + value[_END_BYTES:][-_END_BYTES:]
        used += 1
    return sum(_saved_bytes(value, dictionary) for value in values[used:]) / max(1, len(values) - used)


def _saved_bytes(value: bytes, dictionary: bytes) -> int:
    if len(value) not in COMPRESSIBLE_BYTES or value.startswith(b"HYLL"):
        return 0
    if len(value) > _THOROUGH_BYTES_MAX:
        block = lz4.block.compress(value, store_size=False)
    else:
        block = lz4.block.compress(value, "high_compression", False, compression=_LEVEL, dict=dictionary)
    saved_bytes = len(value) - len(block) - _HEAD_BYTES
    return saved_bytes if saved_bytes >= len(value) // 4 else 0
