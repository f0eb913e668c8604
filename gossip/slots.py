"""Hash slots: which slot a key belongs to, and sets of slots.

A key's slot is CRC16 (XMODEM) of the key modulo 16384, or of its hash tag: the bytes between the first `{`
and the first `}` after it, if there are any. Keys that share a tag share a slot, and so may be used
together in one command.

With `cluster-unsharded-databases`, that holds for database 0 only. Every other database keeps all its keys in
one slot, so it lives on one shard, and is replicated, failed over and moved like any slot.

Source: the Redis cluster specification, "Key distribution model" and "Hash tags".
"""

from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache

import crcmod

SLOT_COUNT = 16384
TAG_START = ord("{")
"""An integer, because `in` finds it in bytes seven times as fast as a one-byte string."""

crc16: Callable[[bytes, int], int] = crcmod.mkCrcFun(0x11021, initCrc=0, rev=False)
"""CRC16 (XMODEM) of data, from a start value."""


def key_slot(key: bytes) -> int:
    """The slot of `key`, 0 to 16383."""
    if TAG_START in key:
        start = key.index(b"{") + 1
        end = key.find(b"}", start)
        if end > start:
            key = key[start:end]
    return crc16(key, 0) & 16383


def database_slot(index: int) -> int:
    """The slot of all keys of the unsharded database `index`: that of the key that is its number."""
    assert index > 0, "database 0 is always sharded"
    return key_slot(b"%d" % index)


def slot_in(index: int, key: bytes, *, has_unsharded: bool) -> int:
    """The slot of `key` in database `index`, on a node with or without unsharded databases."""
    return database_slot(index) if has_unsharded and index else key_slot(key)


@lru_cache(maxsize=64)  # clients ask for the slot map again and again
def _ranges(bits: int) -> tuple[tuple[int, int], ...]:
    ranges = []
    base = 0
    while bits:
        skip = (bits & -bits).bit_length() - 1
        bits >>= skip
        length = (~bits & (bits + 1)).bit_length() - 1
        ranges.append((base + skip, base + skip + length - 1))
        bits >>= length
        base += skip + length
    return tuple(ranges)


class SlotSet:
    """An immutable set of slots, held as one integer of 16384 bits.

    Sets compare, hash and combine (`|`, `&`, `-`) at the speed of integers. `bitmap()` is the form of the
    cluster bus: 2048 bytes, slot n in bit n % 8 of byte n // 8.
    """

    __slots__ = ("_bitmap", "_bits")

    def __init__(self, slots: Iterable[int] = ()) -> None:
        """Builds the set. Raises ValueError for a slot outside 0..16383."""
        self._bits, self._bitmap = 0, b""
        if not slots:
            return
        bitmap = bytearray(SLOT_COUNT // 8)
        for slot in slots:
            if not 0 <= slot < SLOT_COUNT:
                raise ValueError(f"slot {slot} is outside 0..{SLOT_COUNT - 1}")
            bitmap[slot >> 3] |= 1 << (slot & 7)
        self._bits = int.from_bytes(bitmap, "little")

    @classmethod
    def _of(cls, bits: int) -> SlotSet:
        made = cls.__new__(cls)
        made._bits, made._bitmap = bits, b""
        return made

    @classmethod
    def from_bitmap(cls, bitmap: bytes) -> SlotSet:
        """The set of a 2048-byte bitmap. Raises ValueError for another length."""
        if len(bitmap) != SLOT_COUNT // 8:
            raise ValueError(f"a slot bitmap has {SLOT_COUNT // 8} bytes, not {len(bitmap)}")
        return cls._of(int.from_bytes(bitmap, "little"))

    @classmethod
    def from_ranges(cls, ranges: Iterable[tuple[int, int]]) -> SlotSet:
        """The union of inclusive ranges. Raises ValueError for one that is reversed or out of bounds."""
        bits = 0
        for first, last in ranges:
            if not 0 <= first <= last < SLOT_COUNT:
                raise ValueError(f"slot range {first}-{last} is outside 0-{SLOT_COUNT - 1} or reversed")
            bits |= ((1 << (last - first + 1)) - 1) << first
        return cls._of(bits)

    @classmethod
    def joined(cls, sets: Iterable[SlotSet]) -> SlotSet:
        """The union of disjoint sets; asserts that they are disjoint."""
        bits = 0
        for one in sets:
            assert not bits & one._bits, f"slots {cls._of(bits & one._bits)} are in two sets"
            bits |= one._bits
        return cls._of(bits)

    @classmethod
    def all(cls) -> SlotSet:
        return cls._of((1 << SLOT_COUNT) - 1)

    def bitmap(self) -> bytes:
        if not self._bitmap:  # kept, because every message repeats its sender's slots
            self._bitmap = self._bits.to_bytes(SLOT_COUNT // 8, "little")
        return self._bitmap

    def last(self) -> int:
        """The greatest slot; -1 if there is none."""
        return self._bits.bit_length() - 1

    def ranges(self) -> list[tuple[int, int]]:
        """Inclusive ranges in ascending order."""
        return list(_ranges(self._bits))

    def __iter__(self) -> Iterator[int]:
        for first, last in self.ranges():
            yield from range(first, last + 1)

    def __contains__(self, slot: int) -> bool:
        return bool(self._bits >> slot & 1)

    def __len__(self) -> int:
        return self._bits.bit_count()

    def __bool__(self) -> bool:
        return self._bits != 0

    def __or__(self, other: SlotSet) -> SlotSet:
        return SlotSet._of(self._bits | other._bits) if self._bits else other

    def __and__(self, other: SlotSet) -> SlotSet:
        return SlotSet._of(self._bits & other._bits)

    def __sub__(self, other: SlotSet) -> SlotSet:
        common = self._bits & other._bits
        return SlotSet._of(self._bits ^ common) if common else self

    def __eq__(self, other: object) -> bool:
        return isinstance(other, SlotSet) and self._bits == other._bits

    def __hash__(self) -> int:
        return hash(self._bits)

    def __repr__(self) -> str:
        return f"SlotSet({self})"

    def __str__(self) -> str:
        """Ranges as operators write them: `0-5460 5462`."""
        return " ".join(str(a) if a == b else f"{a}-{b}" for a, b in self.ranges())
