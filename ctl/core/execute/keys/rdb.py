"""Splits an RDB file into batches of keys with payloads for RESTORE, without decoding the values.

A RESTORE payload is a value's type code and body exactly as in an RDB file, then a version (2 bytes) and a
CRC-64 (8 bytes). So values go from a file into a cluster byte for byte, even if ctl cannot interpret their
type. The node's reader reads the records, and `node.formats.batches.cutting` the keys. A file of an unknown,
newer version is read as long as it holds no new types.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from ctl.core.plan.optional_types import ARRAY, EXPIRING_FIELDS
from node.formats.batches.cutting import can_cut, cut_keys
from node.formats.batches.keys import KeyBatch, positions
from node.formats.rdb import file as records
from node.formats.rdb import foreign, templates
from node.formats.rdb.crc64 import crc64
from node.formats.rdb.errors import RdbError
from node.formats.rdb.file import (
    OP_FUNCTION,
    Aux,
    Function,
    RdbReader,
    SlotImport,
    Stored,
)
from node.formats.rdb.foreign import ModuleAux
from node.formats.rdb.primitives import Reader, Writer
from node.formats.rdb.value import STRING, dump_payload

READ_BYTES = 1 << 20
KEY_TIME_MAX_MS = (1 << 63) - 1

_SHOWN_BYTES = 64  # of a key in an error
_ARRAY_CODE = 28
_EXPIRING_FIELDS_CODES = range(22, 26)


class Entry(NamedTuple):
    """One key of a batch, with its RESTORE `payload` or, for a plain string, the `string` for SET.

    The expiry is in Unix milliseconds.
    """

    key: bytes
    payload: bytes
    expire_at_ms: int | None
    idle_s: int | None
    freq: int | None
    db: int
    string: bytes | None = None

    @classmethod
    def at(cls, keys: KeyBatch, at: int) -> Entry:
        key, value, expire_at_ms, idle_s, freq, is_string = keys.row(at)
        payload, string = (b"", value) if is_string else (value, None)
        return cls(key, payload, expire_at_ms, idle_s, freq, keys.db, string)

    @property
    def kind(self) -> str:
        return kind_in(self.payload)

    @property
    def value(self) -> bytes:
        return self.payload if self.string is None else self.string


class Library(NamedTuple):
    """A function library: its record including the opcode, as FUNCTION RESTORE takes it."""

    record: bytes


class Catalog(NamedTuple):
    """Shoal's definitions of search indexes."""

    data: bytes


type Item = KeyBatch | Library | Catalog | ModuleAux


class Cutter:
    """`feed(data)` yields the complete items; `close()` marks the end of the input.

    Both raise RdbError with the offset in the file: for corruption, an unknown version or type, or a wrong
    checksum; `close` also for a truncated file. After the end, `rest` holds the bytes that follow the file.
    Without `payloads`, each key has only the head of its payload, which tells its kind.
    """

    def __init__(self, *, payloads: bool = True) -> None:
        self._reader = _PayloadReader(payloads)
        self._after_end: list[bytes] = []
        self.stream_db = 0
        """The database that is selected when the replication stream after this snapshot starts."""
        self.importing: set[int] = set()
        """The slots that Valkey was importing atomically; known before the first key."""
        self.templates: list[bytes] = []
        """The lists of names that Shoal's hashes shared; known before the first key."""
        self.with_member_ttls: set[tuple[int, bytes]] = set()
        """The databases and keys whose members have TTLs in KeyDB. Their payloads lack those."""

    @property
    def version(self) -> int:
        return self._reader.version

    @property
    def ended(self) -> bool:
        return self._reader.ended

    @property
    def rest(self) -> bytes:
        return b"".join([self._reader.rest, *self._after_end])

    def feed(self, data: bytes) -> Iterator[Item]:
        """Yields the items that `data` completes. If the caller stops early, the remaining ones are lost."""
        if self.ended:
            self._after_end.append(data)
            return iter(())
        return self._items(self._reader.feed(data))

    def close(self) -> Iterator[Item]:
        return self._items(self._reader.close())

    def read(self, path: Path, on_bytes: Callable[[int], None] = lambda _: None) -> Iterator[Item]:
        """The items of a whole file. Also raises OSError."""
        with path.open("rb") as file:
            while piece := file.read(READ_BYTES):
                on_bytes(len(piece))
                yield from self.feed(piece)
        yield from self.close()

    def _items(self, items: Iterable[records.Item]) -> Iterator[Item]:
        for item in items:
            if type(item) is Stored:
                yield self._reader.batches.pop()
            elif type(item) is Function:
                writer = Writer(compress=False)
                writer.write_string(item.code)
                yield Library(b"%c%b" % (OP_FUNCTION, bytes(writer.out)))
            elif type(item) is Aux and item.name == foreign.CATALOG:
                yield Catalog(item.value)
            elif type(item) is Aux and item.name == b"repl-stream-db" and item.value.isdigit():
                self.stream_db = int(item.value)
            elif type(item) is Aux and item.name == foreign.MEMBER_TTL:
                self.with_member_ttls.update(self._reader.last_keys)
            elif type(item) is Aux and item.name == foreign.TEMPLATE_FIELD:
                self.templates.append(item.value)
            elif type(item) is SlotImport:
                self.importing |= item.slots
            elif type(item) is ModuleAux:
                yield item


class _PayloadReader(RdbReader):
    """Yields Stored in place of keys, which are then in `batches`."""

    decodes = False

    def __init__(self, payloads: bool) -> None:
        super().__init__(relaxed=True)
        self.batches: list[KeyBatch] = []
        self.last_keys: list[tuple[int, bytes]] = []  # the latest one, with its database
        self._payloads = payloads

    def _read_entry(
        self, code: int, expire_at_ms: int | None, idle_s: int | None, freq: int | None
    ) -> Stored:
        """Reads a key and, for speed, the complete keys that follow, up to one with a rare attribute."""
        reader, keys = self._reader, KeyBatch(self._db)
        if code in templates.CODES and not self.is_valkeys:  # it becomes a hash that any server reads
            key, value = reader.read_string(), self._templates.read_hash(code, reader)
            keys.append(
                key, dump_payload(value) if self._payloads else b"", expire_at_ms, idle_s, freq, False
            )
        elif can_cut(code, self.is_valkeys):
            cut_keys(reader, keys, expire_at_ms, idle_s, freq, self.is_valkeys, self._payloads)
        else:
            raise self._unknown(code)
        self.batches, self.last_keys = [keys], [(keys.db, keys.name(len(keys) - 1))]
        return Stored(len(keys))

    def _unknown(self, code: int) -> RdbError:
        """The error for a key of an unknown type, whose value cannot be skipped."""
        name = self._dialect.names.get(code)
        known = f" ({name})" if name else ", which is not known"
        wrong = RdbError(self.offset - 1, f"a value of type {code}{known}")
        with suppress(RdbError):
            wrong.where = f", of the key {self._reader.read_string()[:_SHOWN_BYTES]!r}"
        return wrong


def kind_in(payload: bytes) -> str:
    """Describes a value that many servers cannot hold, such as "type array"; empty for any other."""
    code = payload[0] if payload else STRING
    if code in foreign.CODES:
        return foreign.kind_of(Reader(payload, 1))
    return ARRAY if code == _ARRAY_CODE else EXPIRING_FIELDS if code in _EXPIRING_FIELDS_CODES else ""


def kinds_in(keys: KeyBatch) -> set[str]:
    return set(map(kind_in, keys.heads())) - {""}


def of_kind(keys: KeyBatch, kind: str) -> bytearray:
    """A mask of the keys of that kind."""
    return keys.with_heads([head for head in keys.heads() if kind_in(head) == kind])


def entries_in(keys: KeyBatch) -> Iterator[Entry]:
    return (Entry.at(keys, at) for at in range(len(keys)))


def revised(keys: KeyBatch, mask: bytearray, new_payload: Callable[[bytes], bytes]) -> KeyBatch:
    """The keys, with new payloads for those of the `mask`."""
    if 1 not in mask:
        return keys
    result = KeyBatch(keys.db)
    for at in positions(mask):
        result.fill(keys, len(result), at)
        key, payload, expire_at_ms, idle_s, freq, _ = keys.row(at)
        result.append(key, new_payload(payload), expire_at_ms, idle_s, freq, False)
    result.fill(keys, len(result), len(keys))
    return result


def functions_payload(libraries: list[Library]) -> bytes:
    """The payload for FUNCTION RESTORE."""
    body = b"".join(library.record for library in libraries) + (10).to_bytes(2, "little")
    return body + crc64(body).to_bytes(8, "little")
