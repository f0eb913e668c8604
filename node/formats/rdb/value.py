"""One value to bytes and back, by type code; and the payloads of DUMP and RESTORE.

Each type of the engine reads and writes its own bodies. Values are written in RDB version 10 (type codes up
to 19), so that Redis 7.0 and Valkey load them; only hashes with field expiries need a type code of Redis 7.4
or Valkey 9 (`RdbDialect`). A payload carries the oldest version that knows its type code, so that an older
server can report a useful error.
"""

from collections.abc import Mapping
from typing import NamedTuple

import node.engine.arrays.files
import node.engine.arrays.object
import node.engine.hashes.files
import node.engine.hashes.object
import node.engine.json.files
import node.engine.lists.files
import node.engine.lists.object
import node.engine.sets.files
import node.engine.sets.object
import node.engine.sketches.files
import node.engine.streams.loading
import node.engine.streams.object
import node.engine.streams.saving
import node.engine.suggestions.value
import node.engine.timeseries.files
import node.engine.vectors.files
import node.engine.vectors.object
import node.engine.zsets.files
import node.engine.zsets.object  # noqa: F401 - each type registers its RDB codec and its Python class
from node.base.size_limits import DEFAULT, Limits
from node.base.steps import Steps, at_once
from node.engine.files.value import ValueReader, ValueWriter, is_registered, knows_version, version_of
from node.formats.rdb.crc64 import crc64
from node.formats.rdb.errors import (
    DumpFooterError,
    RdbEmptyError,
    RdbError,
    RdbTruncatedError,
    RdbUnsupportedError,
)
from node.formats.rdb.foreign import (
    KEY_METADATA,
    MODULE,
    MODULE_PRE_RELEASE,
    pass_over_metadata,
    unsupported_kind,
)
from node.formats.rdb.primitives import RdbDialect, Reader, Writer

# A key's value: bytes or int for a string, otherwise an object of its engine type.
type Value = object

WRITTEN_VERSION = 10
WRITTEN_VERSIONS = {
    RdbDialect.REDIS: 12,
    RdbDialect.REDIS_7: 12,
    RdbDialect.VALKEY: 80,
    RdbDialect.APART: WRITTEN_VERSION,
}
"""The RDB version written for data that includes a hash with field expiries."""
_VALKEYS_VERSION_MIN = 80

STRING = 0
TYPE_NAMES = {
    0: "string",
    1: "list",
    2: "set",
    3: "sorted set, decimal scores",
    4: "hash",
    5: "sorted set, binary scores",
    6: "module, pre-release",
    7: "module",
    9: "hash, zipmap",
    10: "list, ziplist",
    11: "set, intset",
    12: "sorted set, ziplist",
    13: "hash, ziplist",
    14: "list, quicklist",
    15: "stream, listpacks",
    16: "hash, listpack",
    17: "sorted set, listpack",
    18: "list, quicklist 2",
    19: "stream, listpacks 2",
    20: "set, listpack",
    21: "stream, listpacks 3",
    22: "hash with field expiry, pre-release",
    23: "hash with field expiry, listpack, pre-release",
    24: "hash with field expiry",
    25: "hash with field expiry, listpack",
    26: "stream, listpacks 4",
    27: "stream, listpacks 5",
    28: "array",
    29: "hash with a template, listpack",
    30: "hash with a shared template, listpack",
    31: "hash with a template",
    32: "hash with a shared template",
    33: "GCRA rate limiter",
}

_UNPACKED_COLLECTIONS = frozenset({1, 2, 3, 4, 5, 14, 15, 18, 19, 21, 22, 24, 26, 27})
"""Streams, and the lists, sets, sorted sets and hashes that are not one packed string."""

WRITTEN_TYPE_MAX = 19  # except for hashes with field expiries, and newer types
# From 22 on Valkey gives codes other meanings than Redis.
_VALKEY_TYPE_NAMES = {
    **{code: name for code, name in TYPE_NAMES.items() if code < 22},
    22: "hash with field expiry",
    23: "path hash",
    24: "set with member expiry",
}

FOOTER_BYTES = 10


class DialectCodes(NamedTuple):
    """The meaning of type codes: `names` has all known codes, and `foreign` the codes of values that can only
    be skipped (`node.formats.rdb.foreign`).
    """

    names: Mapping[int, str]
    is_valkeys: bool = False
    foreign: frozenset[int] = frozenset((MODULE_PRE_RELEASE, MODULE))


REDIS = DialectCodes(TYPE_NAMES)
VALKEY = DialectCodes(_VALKEY_TYPE_NAMES, is_valkeys=True)


def dialect_of(version: int, *, relaxed: bool = False) -> DialectCodes | None:
    """The dialect of an RDB version; None if it is unknown, unless `relaxed` accepts newer versions.

    Valkey numbers its versions from 80 since its release 9.0.
    """
    if not relaxed and not knows_version(version):
        return None
    return VALKEY if version >= _VALKEYS_VERSION_MIN else REDIS


def write_value(value: Value, out: Writer, dialect: RdbDialect = RdbDialect.REDIS) -> int:
    """Appends the body of `value` to `out`; returns its type code, which goes before the key."""
    if isinstance(value, bytes):
        out.write_string(value)
    elif isinstance(value, int):
        out.write_integer(value)
    else:
        writer = ValueWriter(value, out.compress, dialect.reader, in_steps=False)
        out.out += writer.step()
        return writer.code
    return STRING


def read_value(type_code: int, reader: Reader, dialect: DialectCodes = REDIS) -> Value:
    """Reads a value of type `type_code` whose body starts at the reader's position.

    Raises RdbUnsupportedError for a type that only other servers support, and RdbError for an unknown type or
    a bad body.
    """
    return at_once(read_steps(type_code, reader, dialect, in_steps=False))


def read_steps(
    type_code: int, reader: Reader, dialect: DialectCodes, *, in_steps: bool = True
) -> Steps[Value]:
    """Like `read_value`, but in steps. The body must be complete."""
    if type_code == STRING:
        return reader.read_scalar()
    if type_code not in dialect.names:
        raise reader.error(f"unknown type {type_code}")
    if is_registered(type_code, dialect.is_valkeys):
        reading = ValueReader(
            type_code, dialect.is_valkeys, reader.data, reader.pos, reader.limits, in_steps, grows=in_steps
        )
        while reading.step():
            yield
        if (value := _result(reading, reader)) is not None:
            return value
    is_foreign = type_code in dialect.foreign
    kind = unsupported_kind(reader) if is_foreign else f"type {type_code} ({dialect.names[type_code]})"
    raise RdbUnsupportedError(reader.offset, kind)


def _result(reading: ValueReader, reader: Reader) -> Value | None:
    """None for a type that the engine does not know. Raises RdbError."""
    reader.pos = reading.pos
    value: Value | None = reading.value
    if value is not None:
        return value
    if reading.is_empty:
        raise RdbEmptyError(reader.offset, "a value without elements")
    if reading.wrong is not None:
        raise reader.error(reading.wrong)
    if reading.missing:
        raise RdbTruncatedError(reader.offset, reading.missing)
    return None


class LongCollection:
    """A collection that is loaded as its pieces arrive, so that its encoding is never in memory whole."""

    @staticmethod
    def reads(code: int, dialect: DialectCodes) -> bool:
        return code in _UNPACKED_COLLECTIONS and is_registered(code, dialect.is_valkeys)

    def __init__(self, code: int, reader: Reader, dialect: DialectCodes) -> None:
        self._reader = reader
        self._reading = ValueReader(
            code, dialect.is_valkeys, b"", 0, reader.limits, in_steps=True, grows=False
        )

    def read_on(self) -> Value:
        """Raises RdbError. After RdbTruncatedError, the reader is at the first byte that is still needed."""
        reader, reading = self._reader, self._reading
        reading.continue_in(reader.data, reader.pos)
        while reading.step():
            pass
        try:
            if reading.missing and not reading.has_begun:
                raise RdbTruncatedError(reader.offset, reading.missing)
            value = _result(reading, reader)
        finally:
            reading.continue_in(b"", 0)  # lets go of the input
        if value is None:
            raise reader.error("an invalid collection")
        return value


def dump_payload(value: Value, *, compress: bool = True, dialect: RdbDialect = RdbDialect.REDIS) -> bytes:
    """DUMP's reply: type code, body, RDB version (2 bytes) and CRC-64 (8 bytes), both little-endian."""
    writer = Writer(compress=compress)
    out = writer.out
    out.append(0)
    out[0] = write_value(value, writer, dialect)
    out += version_of(out[0], dialect.reader).to_bytes(2, "little")
    out += crc64(out).to_bytes(8, "little")
    return bytes(out)


def payload_dialect(payload: bytes, *, relaxed: bool) -> DialectCodes:
    """The dialect of the version in a payload's footer. Raises DumpFooterError."""
    if len(payload) < FOOTER_BYTES:
        raise DumpFooterError(0, f"a DUMP payload of {len(payload)} bytes has no footer")
    version = int.from_bytes(payload[-FOOTER_BYTES:-8], "little")
    dialect = dialect_of(version, relaxed=relaxed)
    if dialect is None:
        raise DumpFooterError(len(payload) - FOOTER_BYTES, f"unsupported DUMP payload version {version}")
    return dialect


def read_type(reader: Reader, dialect: DialectCodes) -> int:
    """Reads a payload's type code, skipping any module metadata before it. Raises RdbError."""
    code = reader.read_byte()
    if code == KEY_METADATA and dialect is REDIS:
        pass_over_metadata(reader)
        code = reader.read_byte()
    return code


def has_checksum(payload: bytes) -> bool:
    """Whether a DUMP payload has a checksum.

    Redis 8 writes zeros instead of a checksum in the payloads that its nodes send each other.
    """
    return payload[-8:] != bytes(8)


def load_payload(payload: bytes, limits: Limits = DEFAULT, *, relaxed: bool = False) -> Value:
    """The value of a DUMP payload of any known RDB version, with collections stored according to `limits`.
    `relaxed` (rdb-version-check) accepts newer versions too.

    Raises DumpFooterError for RESTORE's "version or checksum are wrong", and any other RdbError for its "Bad
    data format".
    """
    body_end = len(payload) - FOOTER_BYTES
    dialect = payload_dialect(payload, relaxed=relaxed)
    if has_checksum(payload) and crc64(memoryview(payload)[:-8]) != int.from_bytes(payload[-8:], "little"):
        raise DumpFooterError(body_end + 2, "the checksum of the DUMP payload is wrong")
    reader = Reader(payload[:body_end], limits=limits)
    value = read_value(read_type(reader, dialect), reader, dialect)
    if reader.pos != body_end:
        raise RdbError(reader.pos, f"{body_end - reader.pos} bytes follow the value")
    return value
