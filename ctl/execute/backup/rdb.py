"""Splits an RDB file into payloads for RESTORE, without decoding the values.

A RESTORE payload is a value's type code and body exactly as in an RDB file, then a version (2 bytes) and a
CRC-64 (8 bytes). So values go from a file into a cluster byte for byte, even if ctl cannot interpret their
type. It only needs to find the end of each body, and bodies consist of lengths, strings and fixed-width
numbers. `_SKIPPERS` gives their layout for each type code.

A payload gets the oldest version that knows its type code, not the file's version: Redis 7.0 refuses payloads
marked 11, but can read every value of a Redis 7.2 file whose type it knows. A file of an unknown, newer
version is read as long as it holds no new types.

Input may be split anywhere: an incomplete record waits for more. Memory holds one record at a time, plus the
data that arrived with it. Records: node/rdb/file.py. Bodies: rdb.c of Redis 7.4, and for newer types
node/engine/streams/loading.pyx and node/rdb/foreign.py.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from typing import NamedTuple, TypeAlias

from ctl.plan.import_rare import ARRAY, EXPIRING_FIELDS
from node.rdb import file as records
from node.rdb import foreign
from node.rdb.crc64 import crc64
from node.rdb.errors import RdbError, RdbTruncatedError
from node.rdb.file import DATABASE_MAX, HEADER_BYTES
from node.rdb.foreign import ModuleAux
from node.rdb.primitives import INT8, INT16, INT32, LENGTH_32, LENGTH_64, LZF, Reader
from node.rdb.value import REDIS, STRING, VALKEY, dialect_of

# A greater length means corruption, not data to wait for.
_LENGTH_MAX = 1 << 40
_CHEAP_TRIES = 4
_SHOWN_BYTES = 64  # of a key in an error
_FIRST_OPCODE = records.OP_SLOT_INFO
_CHECKSUM_SINCE_VERSION = 5
# Pairs of a type code and the first RDB version that knows all types up to it. Older types get Redis 4's.
_VERSIONS = ((7, 8), (14, 8), (15, 9), (19, 10), (21, 11), (25, 12), (26, 13), (28, 14))


_ARRAY_CODE = 28
_ARRAY_NUMBERS = (1, 2)


class Entry(NamedTuple):
    """A key with its RESTORE `payload` or, for a plain string, the `string` for SET, which is faster.

    Both are empty unless payloads were requested. The expiry is in Unix milliseconds. `kind` is set for
    values that many servers cannot hold, such as "type array".
    """

    key: bytes
    payload: bytes
    expire_at_ms: int | None
    idle_s: int | None
    freq: int | None
    db: int
    string: bytes | None = None
    kind: str = ""


class Library(NamedTuple):
    """A function library: its record including the opcode, as FUNCTION RESTORE takes it."""

    record: bytes


class Catalog(NamedTuple):
    """Shoal's definitions of search indexes."""

    data: bytes


Item: TypeAlias = Entry | Library | Catalog | ModuleAux
Skipper: TypeAlias = Callable[[bytes, int], int]

# --- skippers: each takes the data and the offset of a body, and returns the offset of its end. The end may
# lie beyond the data (a truncated length is read too small, but its own end lies beyond the data). They raise
# IndexError if a byte that they need has not arrived.


def _length(data: bytes, pos: int) -> tuple[int, int]:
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
        size, pos = _length(data, pos)
    elif first == INT8:
        return pos + 2
    elif first == INT16:
        return pos + 3
    elif first == INT32:
        return pos + 5
    elif first == LZF:
        size, pos = _length(data, pos + 1)
        _, pos = _length(data, pos)
    else:
        raise RdbError(pos, f"unknown string encoding {first & 63}")
    if size > _LENGTH_MAX:
        raise RdbError(pos, f"a string of {size} bytes")
    return pos + size


def _strings(each: int) -> Skipper:
    """A skipper for a count followed by that many groups of `each` strings."""

    def skip(data: bytes, pos: int) -> int:
        count, pos = _length(data, pos)
        for _ in range(count * each):
            first = data[pos]
            pos = pos + 1 + first if first < 0x40 else _string(data, pos)
        return pos

    return skip


def _zset_decimal(data: bytes, pos: int) -> int:
    count, pos = _length(data, pos)
    for _ in range(count):
        pos = _string(data, pos)
        size = data[pos]
        pos += 1 + (size if size < 253 else 0)
    return pos


def _zset_binary(data: bytes, pos: int) -> int:
    count, pos = _length(data, pos)
    for _ in range(count):
        pos = _string(data, pos) + 8
    return pos


def _quicklist_2(data: bytes, pos: int) -> int:
    count, pos = _length(data, pos)
    for _ in range(count):
        _, pos = _length(data, pos)
        pos = _string(data, pos)
    return pos


def _lengths(data: bytes, pos: int, count: int) -> int:
    for _ in range(count):
        _, pos = _length(data, pos)
    return pos


def _stream(version: int) -> Skipper:
    def skip(data: bytes, pos: int) -> int:
        pos = nodes(data, pos)
        pos = _lengths(data, pos, 3 if version == 1 else 8)
        groups, pos = _length(data, pos)
        for _ in range(groups):
            pos = group(data, pos)
        return producers(data, pos) if version >= 4 else pos

    def producers(data: bytes, pos: int) -> int:
        """Skips two settings, the producers with their own ids for the entries they added, and two counts."""
        number, pos = _length(data, _lengths(data, pos, 2))
        for _ in range(number):
            ids, pos = _length(data, _string(data, pos))
            for _ in range(ids):
                pos = _lengths(data, _string(data, pos), 2)
        return _lengths(data, pos, 2)

    def group(data: bytes, pos: int) -> int:
        pos = _lengths(data, _string(data, pos), 2 if version == 1 else 3)
        pending, pos = _length(data, pos)
        for _ in range(pending):
            _, pos = _length(data, pos + 24)
        consumers, pos = _length(data, pos)
        for _ in range(consumers):
            pos = _string(data, pos) + (16 if version >= 3 else 8)
            theirs, pos = _length(data, pos)
            pos += 16 * theirs
        if version >= 5:
            given_back, pos = _length(data, pos)
            pos += 16 * given_back
        return pos

    nodes = _strings(2)
    return skip


def _passed(read: Callable[[Reader], object]) -> Skipper:
    """A skipper that uses the node's reader, for rare types. Raises RdbTruncatedError if data is missing."""

    def skip(data: bytes, pos: int) -> int:
        reader = Reader(data, pos)
        read(reader)
        return reader.pos

    return skip


def _fields_with_deadlines(head_bytes: int) -> Skipper:
    def skip(data: bytes, pos: int) -> int:
        count, pos = _length(data, pos + head_bytes)
        for _ in range(count):
            _, pos = _length(data, pos)
            pos = _string(data, _string(data, pos))
        return pos

    return skip


def _valkey_hash(data: bytes, pos: int) -> int:
    count, pos = _length(data, pos)
    for _ in range(count):
        pos = _string(data, _string(data, pos)) + 8
    return pos


def _string_after_8(data: bytes, pos: int) -> int:
    return _string(data, pos + 8)


def _array(data: bytes, pos: int) -> int:
    """Skips a count, the last insert position, and the elements: index, code, then a string or 8 bytes."""
    count, pos = _length(data, pos)
    was_inserted, pos = _length(data, pos)
    pos = _lengths(data, pos, was_inserted)
    for _ in range(count):
        _, pos = _length(data, pos)
        code, pos = _length(data, pos)
        pos = pos + 8 if code in _ARRAY_NUMBERS else _string(data, pos)
    return pos


_SKIPPERS: dict[int, Skipper] = {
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
    _ARRAY_CODE: _array,
}
_metadata = _passed(foreign.pass_over_metadata)
_RARE = foreign.CODES | {22, 23, 24, 25, _ARRAY_CODE}
_FOOTERS = {
    code: next(version for last, version in _VERSIONS if code <= last).to_bytes(2, "little")
    for code in _SKIPPERS
}
# From this code on, Valkey 9 has its own types.
_VALKEY_OWN = 22
_VALKEY_SKIPPERS = {code: skip for code, skip in _SKIPPERS.items() if code < _VALKEY_OWN} | {22: _valkey_hash}
_VALKEY_FOOTERS = _FOOTERS | {22: (80).to_bytes(2, "little")}

# --- the file


class Cutter:
    """`feed(data)` yields the complete items; `close()` marks the end of the input.

    Both raise RdbError with the offset in the file: for corruption, an unknown version or type, or a wrong
    checksum; `close` also for a truncated file. After the end, `rest` holds the bytes that follow the file.
    """

    def __init__(self, *, payloads: bool = True) -> None:
        self.version = 0
        self.ended = False
        self._is_valkey = False
        self._payloads = payloads
        self._data = b""
        self._pos = 0
        self._base = 0
        self._pieces: list[bytes] = []
        self._pieces_bytes = 0
        self._wanted_bytes = 0
        self._cut_at = -1
        self._tries = 0
        self._crc = 0
        self._db = 0

    @property
    def rest(self) -> bytes:
        return b"".join([self._data[self._pos :], *self._pieces])

    def feed(self, data: bytes) -> Iterator[Item]:
        """If the caller stops iterating early, the remaining items are lost."""
        self._pieces.append(data)
        self._pieces_bytes += len(data)
        if not self.ended and self._pieces_bytes >= self._wanted_bytes:
            yield from self._items()

    def close(self) -> Iterator[Item]:
        if not self.ended:
            yield from self._items()
            if not self.ended:
                raise RdbTruncatedError(self._base + len(self._data), max(self._wanted_bytes, 1))

    def _items(self) -> Iterator[Item]:
        self._join()
        try:
            while not self.ended:
                item = self._next()
                if item is None:
                    return
                if item is not _NOTHING:
                    yield item
        except RdbTruncatedError:
            raise
        except RdbError as error:
            error.offset += self._base
            raise

    def _join(self) -> None:
        done = self._pos
        self._crc = crc64(memoryview(self._data)[:done], self._crc)
        self._base += done
        self._data = b"".join([self._data[done:], *self._pieces])
        self._pos = 0
        self._pieces.clear()
        self._pieces_bytes = self._wanted_bytes = 0

    def _next(self) -> Item | None:
        """The next item, `_NOTHING` for a record that yields no item, or None if more data is needed."""
        start = self._pos
        data = self._data
        try:
            item, end = self._record(data, start) if self.version else (_NOTHING, self._header(data))
        except (IndexError, RdbTruncatedError):
            self._want(1)
            return None
        if end > len(data):
            self._want(end - len(data))
            return None
        self._pos = end
        if item is _END:
            self.ended = True
            return _NOTHING
        return item

    def _want(self, missing: int) -> None:
        """After a few tries, waits until the record has grown by half, to avoid a rescan for every packet."""
        at = self._base + self._pos
        self._tries = self._tries + 1 if at == self._cut_at else 1
        self._cut_at = at
        if self._tries > _CHEAP_TRIES:
            missing = max(missing, (len(self._data) - self._pos) // 2)
        self._wanted_bytes = missing

    def _header(self, data: bytes) -> int:
        if records.is_rdb(data[:HEADER_BYTES]) is False:
            raise RdbError(0, "not an RDB file in Redis's format")
        if len(data) < HEADER_BYTES:
            return HEADER_BYTES
        self.version = records.read_header(data[:HEADER_BYTES], relaxed=True)
        self._is_valkey = dialect_of(self.version, relaxed=True) is VALKEY
        return HEADER_BYTES

    def _record(self, data: bytes, start: int) -> tuple[Item, int]:
        code = data[start]
        if code == records.OP_SLOT_IMPORT and self._is_valkey:
            ranges, pos = _length(data, _string(data, start + 1))
            return _NOTHING, _lengths(data, pos, 2 * ranges)
        if code == foreign.KEY_METADATA:
            return self._attributed(data, start)
        if code < _FIRST_OPCODE:
            return self._key(data, start, None, None, None)
        pos = start + 1
        if records.OP_IDLE <= code <= records.OP_FREQ or code in (records.OP_EXPIRE_MS, records.OP_EXPIRE_S):
            return self._attributed(data, start)
        if code == records.OP_AUX:
            end, reader = _string(data, _string(data, pos)), Reader(data, pos)
            is_catalog = end <= len(data) and reader.read_string() == foreign.CATALOG
            return Catalog(reader.read_string()) if is_catalog else _NOTHING, end
        if code == records.OP_SELECT_DB:
            db, pos = _length(data, pos)
            if db >= DATABASE_MAX:
                raise RdbError(start, f"database {db}")
            self._db = db
            return _NOTHING, pos
        if code == records.OP_RESIZE_DB:
            return _NOTHING, _lengths(data, pos, 2)
        if code == records.OP_SLOT_INFO:
            return _NOTHING, _lengths(data, pos, 3)
        if code == records.OP_FUNCTION:
            end = _string(data, pos)
            return Library(data[start:end]), end
        if code == records.OP_MODULE_AUX:
            reader = Reader(data, pos)
            return foreign.read_module_aux(reader), reader.pos
        if code == records.OP_END:
            return self._end(data, pos)
        raise RdbError(start, f"unknown opcode {code}")

    def _attributed(self, data: bytes, pos: int) -> tuple[Item, int]:
        """Reads a key that is preceded by an expiry, idle time or frequency."""
        expire_at_ms = idle_s = freq = None
        while (code := data[pos]) >= foreign.KEY_METADATA:
            pos += 1
            if code == records.OP_EXPIRE_MS:
                expire_at_ms = int.from_bytes(data[pos : pos + 8], "little", signed=True)
                pos += 8
            elif code == records.OP_EXPIRE_S:
                expire_at_ms = int.from_bytes(data[pos : pos + 4], "little", signed=True) * 1000
                pos += 4
            elif code == records.OP_IDLE:
                idle_s, pos = _length(data, pos)
            elif code == records.OP_FREQ:
                freq, pos = data[pos], pos + 1
            elif code == foreign.KEY_METADATA:
                pos = _metadata(data, pos)
            else:
                raise RdbError(pos - 1, f"opcode {code} between a key's expiry and the key")
        return self._key(data, pos, expire_at_ms, idle_s, freq)

    def _key(
        self, data: bytes, start: int, expire_at_ms: int | None, idle_s: int | None, freq: int | None
    ) -> tuple[Entry, int]:
        code = data[start]
        skip = (_VALKEY_SKIPPERS if self._is_valkey else _SKIPPERS).get(code)
        if skip is None:
            raise self._unknown(data, start)
        at = start + 1
        size = data[at]
        if size < 0x40:
            body = at + 1 + size
            key = data[at + 1 : body]
        else:
            body = _string(data, at)
            key = Reader(data, at).read_string()
        end = skip(data, body)
        payload, string, kind = b"", None, ""
        if code in _RARE:
            kind = _kind_of(code, data, body)
        if self._payloads and end <= len(data):
            if code == STRING and data[body] < INT8 and idle_s is None and freq is None:
                _, value = _length(data, body)
                string = data[value:end]
            else:
                footers = _VALKEY_FOOTERS if self._is_valkey else _FOOTERS
                payload = b"%c%b%b" % (code, data[body:end], footers[code])
                payload += crc64(payload).to_bytes(8, "little")
        return Entry(key, payload, expire_at_ms, idle_s, freq, self._db, string, kind), end

    def _unknown(self, data: bytes, start: int) -> RdbError:
        """The error for a key of an unknown type, whose value cannot be skipped."""
        code = data[start]
        name = (VALKEY if self._is_valkey else REDIS).names.get(code)
        known = f" ({name})" if name else ", which is not known"
        wrong = RdbError(start, f"a value of type {code}{known}")
        with suppress(RdbError):
            wrong.where = f", of the key {Reader(data, start + 1).read_string()[:_SHOWN_BYTES]!r}"
        return wrong

    def _end(self, data: bytes, pos: int) -> tuple[Item, int]:
        if self.version < _CHECKSUM_SINCE_VERSION:
            return _END, pos
        stored = int.from_bytes(data[pos : pos + 8], "little")
        complete = pos + 8 <= len(data)
        if complete and stored and stored != crc64(memoryview(data)[:pos], self._crc):
            raise RdbError(pos, "the checksum does not match")
        return _END, pos + 8


def _kind_of(code: int, data: bytes, body: int) -> str:
    """The description of a value that many servers cannot hold."""
    if code == _ARRAY_CODE:
        return ARRAY
    return foreign.kind_of(Reader(data, body)) if code in foreign.CODES else EXPIRING_FIELDS


_NOTHING = Library(b"")
_END = Library(b"end")


def functions_payload(libraries: list[Library]) -> bytes:
    """The payload for FUNCTION RESTORE."""
    body = b"".join(library.record for library in libraries) + (10).to_bytes(2, "little")
    return body + crc64(body).to_bytes(8, "little")
