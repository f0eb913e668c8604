"""Finds the end of a value in an RDB file without decoding it, for tools that pass values on as they are.

A skipper takes the data and the offset of a value's body, and returns the offset of its end. The end may lie
beyond the data (a truncated length is read too small, but its own end lies beyond the data). It raises
IndexError or RdbTruncatedError if a byte that it needs has not arrived, and RdbError for damage.

Source: rdb.c of Redis 7.4; for newer types node/engine/streams/loading.pyx and node/formats/rdb/foreign.py.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TypeAlias

from node.formats.rdb import foreign
from node.formats.rdb.errors import RdbError
from node.formats.rdb.primitives import INT8, INT16, INT32, LENGTH_32, LENGTH_64, LZF, Reader

ARRAY_CODE = 28
_ARRAY_NUMBERS = (1, 2)
# A greater length means corruption, not data to wait for.
_LENGTH_MAX = 1 << 40

Skipper: TypeAlias = Callable[[bytes, int], int]


def length_at(data: bytes, pos: int) -> tuple[int, int]:
    """A length, and where it ends."""
    first = data[pos]
    if first < 0x40:
        return first, pos + 1
    if first < 0x80:
        return (first & 0x3F) << 8 | data[pos + 1], pos + 2
    if first == LENGTH_32:
        return int.from_bytes(data[pos + 1 : pos + 5], "big"), pos + 5
    if first == LENGTH_64:
        return int.from_bytes(data[pos + 1 : pos + 9], "big"), pos + 9
    raise RdbError(pos, f"unknown length encoding 0x{first:02x}")


def _string(data: bytes, pos: int) -> int:
    first = data[pos]
    if first < 0x40:
        return pos + 1 + first
    if first < INT8:
        size, pos = length_at(data, pos)
    elif first == INT8:
        return pos + 2
    elif first == INT16:
        return pos + 3
    elif first == INT32:
        return pos + 5
    elif first == LZF:
        size, pos = length_at(data, pos + 1)
        _, pos = length_at(data, pos)
    else:
        raise RdbError(pos, f"unknown string encoding {first & 63}")
    if size > _LENGTH_MAX:
        raise RdbError(pos, f"a string of {size} bytes")
    return pos + size


def _strings(each: int) -> Skipper:
    """A skipper for a count followed by that many groups of `each` strings."""

    def skip(data: bytes, pos: int) -> int:
        count, pos = length_at(data, pos)
        for _ in range(count * each):
            first = data[pos]
            pos = pos + 1 + first if first < 0x40 else _string(data, pos)
        return pos

    return skip


def _zset_decimal(data: bytes, pos: int) -> int:
    count, pos = length_at(data, pos)
    for _ in range(count):
        pos = _string(data, pos)
        size = data[pos]
        pos += 1 + (size if size < 253 else 0)
    return pos


def _zset_binary(data: bytes, pos: int) -> int:
    count, pos = length_at(data, pos)
    for _ in range(count):
        pos = _string(data, pos) + 8
    return pos


def _quicklist_2(data: bytes, pos: int) -> int:
    count, pos = length_at(data, pos)
    for _ in range(count):
        _, pos = length_at(data, pos)
        pos = _string(data, pos)
    return pos


def _lengths(data: bytes, pos: int, count: int) -> int:
    for _ in range(count):
        _, pos = length_at(data, pos)
    return pos


def _stream(version: int) -> Skipper:
    def skip(data: bytes, pos: int) -> int:
        pos = nodes(data, pos)
        pos = _lengths(data, pos, 3 if version == 1 else 8)
        groups, pos = length_at(data, pos)
        for _ in range(groups):
            pos = group(data, pos)
        return producers(data, pos) if version >= 4 else pos

    def producers(data: bytes, pos: int) -> int:
        """Skips two settings, the producers with their own ids for the entries they added, and two counts."""
        number, pos = length_at(data, _lengths(data, pos, 2))
        for _ in range(number):
            ids, pos = length_at(data, _string(data, pos))
            for _ in range(ids):
                pos = _lengths(data, _string(data, pos), 2)
        return _lengths(data, pos, 2)

    def group(data: bytes, pos: int) -> int:
        pos = _lengths(data, _string(data, pos), 2 if version == 1 else 3)
        pending, pos = length_at(data, pos)
        for _ in range(pending):
            _, pos = length_at(data, pos + 24)
        consumers, pos = length_at(data, pos)
        for _ in range(consumers):
            pos = _string(data, pos) + (16 if version >= 3 else 8)
            theirs, pos = length_at(data, pos)
            pos += 16 * theirs
        if version >= 5:
            given_back, pos = length_at(data, pos)
            pos += 16 * given_back
        return pos

    nodes = _strings(2)
    return skip


def _passed(read: Callable[[Reader], object]) -> Skipper:
    """A skipper that uses a Reader, for rare types. Raises RdbTruncatedError if data is missing."""

    def skip(data: bytes, pos: int) -> int:
        reader = Reader(data, pos)
        read(reader)
        return reader.pos

    return skip


def _fields_with_deadlines(head_bytes: int) -> Skipper:
    def skip(data: bytes, pos: int) -> int:
        count, pos = length_at(data, pos + head_bytes)
        for _ in range(count):
            _, pos = length_at(data, pos)
            pos = _string(data, _string(data, pos))
        return pos

    return skip


def _valkey_hash(data: bytes, pos: int) -> int:
    count, pos = length_at(data, pos)
    for _ in range(count):
        pos = _string(data, _string(data, pos)) + 8
    return pos


def _string_after_8(data: bytes, pos: int) -> int:
    return _string(data, pos + 8)


def _array(data: bytes, pos: int) -> int:
    """Skips a count, the last insert position, and the elements: index, code, then a string or 8 bytes."""
    count, pos = length_at(data, pos)
    was_inserted, pos = length_at(data, pos)
    pos = _lengths(data, pos, was_inserted)
    for _ in range(count):
        _, pos = length_at(data, pos)
        code, pos = length_at(data, pos)
        pos = pos + 8 if code in _ARRAY_NUMBERS else _string(data, pos)
    return pos


SKIPPERS: dict[int, Skipper] = {
    0: _string,
    1: _strings(1),
    2: _strings(1),
    3: _zset_decimal,
    4: _strings(2),
    5: _zset_binary,
    foreign.MODULE: _passed(partial(foreign.pass_over, foreign.MODULE)),
    **dict.fromkeys((9, 10, 11, 12, 13, 16, 17, 20, 23), _string),
    14: _strings(1),
    15: _stream(1),
    18: _quicklist_2,
    19: _stream(2),
    21: _stream(3),
    22: _fields_with_deadlines(0),
    24: _fields_with_deadlines(8),
    25: _string_after_8,
    26: _stream(4),
    27: _stream(5),
    ARRAY_CODE: _array,
}
# From this code on, Valkey 9 has its own types.
_VALKEY_OWN = 22
VALKEY_SKIPPERS = {code: skip for code, skip in SKIPPERS.items() if code < _VALKEY_OWN} | {22: _valkey_hash}
