"""Creates and reads DUMP payloads of big values in slices, as generators that yield every few hundred
elements.

The driver (`node.key_migration.slicing`) lets other tasks run in between, so a hash of a million fields
blocks the server no longer than any other command. The bytes are those of `node.formats.rdb.value`,
uncompressed. A value must not change while its payload is being created; if it does, the caller has to start
again (a value that has grown meanwhile raises RuntimeError).

Inherently small values, and the compact encodings, which configured limits keep small, take a single step.
Whatever outlasts a step is exempt from maxmemory.
"""

from node.base.size_limits import DEFAULT, Limits
from node.base.steps import Steps
from node.engine.files.value import ValueWriter, version_of
from node.engine.hashes.object import Hash
from node.formats.rdb.crc64 import crc64
from node.formats.rdb.errors import DumpFooterError, RdbError
from node.formats.rdb.primitives import RdbDialect, Reader, Writer
from node.formats.rdb.value import (
    FOOTER_BYTES,
    WRITTEN_TYPE_MAX,
    WRITTEN_VERSION,
    Value,
    has_checksum,
    payload_dialect,
    read_steps,
    read_type,
    write_value,
)
from node.observe.python_heap import exempted

PIECE_BYTES = 256 * 1024

# --- making
# ------------------------------------------------------------------------------


def portable_slices(payload: bytes, value: Value) -> Steps[bytes]:
    """A payload of `value` that Redis 7.0 and later and Valkey can read: `payload` itself if possible.

    It does not include a hash's field expiries.
    """
    if type(value) is Hash and value.next_expiry() is not None:
        return b"".join((yield from dump_slices(value, RdbDialect.APART)))
    if int.from_bytes(payload[-FOOTER_BYTES:-8], "little") <= WRITTEN_VERSION:
        return payload
    if payload[0] > WRITTEN_TYPE_MAX:
        return b"".join((yield from dump_slices(value)))
    body = exempted(payload[:-FOOTER_BYTES] + WRITTEN_VERSION.to_bytes(2, "little"))
    return b"%b%b" % (body, (yield from _checksum([body])))


def dump_slices(value: Value, dialect: RdbDialect = RdbDialect.REDIS) -> Steps[list[bytes]]:
    """DUMP's reply, in pieces of a few hundred kilobytes (a single piece for a small value)."""
    pieces = yield from _body(value, dialect)
    pieces[-1] = exempted(pieces[-1] + version_of(pieces[0][0], dialect.reader).to_bytes(2, "little"))
    pieces[-1] = exempted(pieces[-1] + (yield from _checksum(pieces)))
    return pieces


def _checksum(pieces: list[bytes]) -> Steps[bytes]:
    """The checksum that ends a payload made of `pieces`."""
    crc = 0
    for piece in pieces:
        view = memoryview(piece)
        for at in range(0, len(piece), PIECE_BYTES):
            crc = crc64(view[at : at + PIECE_BYTES], crc)
            yield
    return crc.to_bytes(8, "little")


def _body(value: Value, dialect: RdbDialect) -> Steps[list[bytes]]:
    """Type code and body."""
    if isinstance(value, bytes | int):
        out = Writer(compress=False)
        code = write_value(value, out)
        return [bytes([code]) + out.out]
    writer = ValueWriter(value, False, dialect.reader, in_steps=True)
    pieces: list[bytes] = []
    made = [exempted(writer.step())]
    made.insert(0, bytes([writer.code]))
    while writer.goes_on:
        yield
        made.append(exempted(writer.step()))
        if sum(map(len, made)) >= PIECE_BYTES:
            pieces.append(exempted(b"".join(made)))
            made.clear()
    return [*pieces, b"".join(made)]


# --- reading
# ------------------------------------------------------------------------------


def load_slices(payload: bytes, limits: Limits = DEFAULT, *, relaxed: bool = False) -> Steps[Value]:
    """Like `node.formats.rdb.value.load_payload`, with the same errors, but in slices."""
    body_end = len(payload) - FOOTER_BYTES
    dialect = payload_dialect(payload, relaxed=relaxed)
    crc = 0
    view = memoryview(payload)[:-8] if has_checksum(payload) else memoryview(b"")
    for at in range(0, len(view), PIECE_BYTES):
        crc = crc64(view[at : at + PIECE_BYTES], crc)
        yield
    if crc != int.from_bytes(payload[-8:], "little"):
        raise DumpFooterError(body_end + 2, "the checksum of the DUMP payload is wrong")
    reader = Reader(payload, limits=limits)
    value = yield from read_steps(read_type(reader, dialect), reader, dialect)
    if reader.pos != body_end:
        raise RdbError(reader.pos, f"the value does not end where its payload does, at {body_end}")
    return value
