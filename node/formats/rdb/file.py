"""Whole RDB files, as streams: written piece by piece, read from pieces of any size.

A file starts with `REDIS` and a four-digit version (`VALKEY` and three digits since Valkey 9). Records
follow, then the end record and the CRC-64 of everything before it. A record is either an opcode (244 and
above) with its own fields, or a key: optional expiry, idle time and frequency (also opcodes), then type code,
key and value. This module buffers only one record and the piece it arrived in, so a snapshot can be sent to a
socket slot by slot, and be loaded while it arrives.
"""

from collections.abc import Callable, Iterable, Iterator
from io import SEEK_END, BytesIO
from typing import NamedTuple

from gossip.slots import SLOT_COUNT
from node.base.integers import parse_integer
from node.base.size_limits import DEFAULT, Limits
from node.base.version import REDIS_VERSION
from node.formats.rdb import foreign, templates
from node.formats.rdb.crc64 import crc64
from node.formats.rdb.errors import RdbEmptyError, RdbError, RdbTruncatedError, RdbUnsupportedError
from node.formats.rdb.foreign import ModuleAux
from node.formats.rdb.long_string import LongString
from node.formats.rdb.primitives import INT8, LZF, STRING_BYTES_MAX, RdbDialect, Reader, Writer
from node.formats.rdb.value import (
    REDIS,
    STRING,
    VALKEY,
    WRITTEN_VERSION,
    WRITTEN_VERSIONS,
    DialectCodes,
    LongCollection,
    Value,
    dialect_of,
    read_value,
)

DATABASE_MAX = 1 << 31

OP_SLOT_IMPORT = 243  # Valkey's
OP_SLOT_INFO = 244
OP_FUNCTION = 245
OP_FUNCTION_PRE_RELEASE = 246
OP_MODULE_AUX = 247
OP_IDLE = 248
OP_FREQ = 249
OP_AUX = 250
OP_RESIZE_DB = 251
OP_EXPIRE_MS = 252
OP_EXPIRE_S = 253
OP_SELECT_DB = 254
OP_END = 255

_MAGIC = b"REDIS"
_VALKEY_MAGIC = b"VALKEY"
_COMPRESSED_MAGIC = b"VCS"
HEADER_BYTES = 9
_CHECKSUM_BYTES = 8
_FIRST_OPCODE = OP_SLOT_INFO
_CHECKSUM_SINCE_VERSION = 5
_METADATA_SINCE_VERSION = 13
_SHOWN_BYTES = 64  # of a key in an error

# After this many incomplete tries, a record is parsed again only once it has grown by half. Otherwise a
# record with many elements would be parsed again with every packet.
_CHEAP_TRIES = 4
# The longest string whose length takes one byte.
_FAST_LENGTH = 63
# Strings that begin with a greater byte are not integers.
_NINE = ord("9")
# The size of a piece of a table; a single key may exceed it.
# The consumer handles a batch in one step, which must stay short.
_BATCH_KEYS = 4096
_LONG_BYTES = 1 << 20  # a server streams a string that lacks so much, or a collection that has so much


class Aux(NamedTuple):
    """A named metadata field of the file; readers must ignore names they do not know."""

    name: bytes
    value: bytes


class SelectDb(NamedTuple):
    """The keys that follow belong to database `db`."""

    db: int


class ResizeDb(NamedTuple):
    """How many keys, and keys with an expiry, the selected database holds: a hint."""

    key_count: int
    expire_count: int


class SlotInfo(NamedTuple):
    """How many keys, and keys with an expiry, the selected database holds in `slot`: a hint."""

    slot: int
    key_count: int
    expire_count: int


class SlotImport(NamedTuple):
    """The slots that were being imported when the file was written; it may hold only some of their keys."""

    slots: frozenset[int]


class Function(NamedTuple):
    """The source of a library of functions."""

    code: bytes


class Key(NamedTuple):
    """A key with its value; expiry in Unix milliseconds, idle time in seconds, LFU frequency 0 to 255."""

    key: bytes
    value: Value
    expire_at_ms: int | None = None
    idle_s: int | None = None
    freq: int | None = None
    db: int = 0


class ForeignKey(NamedTuple):
    """A key whose value only other servers support; `kind` is, for example, "the module type ReJSON-RL"."""

    key: bytes
    kind: str
    db: int = 0


class Strings(NamedTuple):
    """Keys of database `db` that hold strings and have no expiry, in the order of the file."""

    keys: list[bytes]
    values: list[bytes | int]
    db: int


class Stored(NamedTuple):
    """The number of keys that `store_keys` has stored."""

    key_count: int


class End(NamedTuple):
    """The end of the file; `checked` is false where it carries no checksum."""

    checked: bool


type Item = (
    Aux
    | SelectDb
    | ResizeDb
    | SlotInfo
    | SlotImport
    | Function
    | Key
    | ForeignKey
    | Strings
    | Stored
    | End
    | ModuleAux
)
type StoreKeys = Callable[[int, bytes, int], tuple[int, int, int]]
"""Takes a database index, data, and the offset of a key in the data. Stores any number of keys from there on.
Returns the offset where it stopped, the number of keys, and the missing bytes if the data ran out.
"""


def _begins_key(code: int) -> bool:
    return code < _FIRST_OPCODE or code in (OP_EXPIRE_MS, OP_IDLE, OP_FREQ)


def _in_value_of(key: bytes, type_name: str) -> str:
    return f", in the value of the key {key[:_SHOWN_BYTES]!r} ({type_name})"


def is_rdb(head: bytes) -> bool | None:
    """Whether a file that starts with `head` is an RDB; None if more bytes are needed to tell."""
    magics = _MAGIC, _VALKEY_MAGIC, _COMPRESSED_MAGIC
    if head.startswith(magics):
        return True
    return None if any(magic.startswith(head) for magic in magics) else False


def read_header(header: bytes, *, relaxed: bool = False) -> int:
    """The version in a file's header. Raises RdbError for an unknown version, unless `relaxed`
    (rdb-version-check) is set.
    """
    if header.startswith(_COMPRESSED_MAGIC):
        raise RdbError(0, "Valkey's stream compression is not supported (save again with rdbcompression yes)")
    is_valkey = header.startswith(_VALKEY_MAGIC)
    magic = _VALKEY_MAGIC if is_valkey else _MAGIC
    digits = header[len(magic) :]
    version = int(digits) if digits.isdigit() else 0
    dialect = dialect_of(version, relaxed=relaxed) if version else None
    if dialect is None or (dialect is VALKEY) != is_valkey:
        text = digits.decode("ascii", "backslashreplace")
        newer = version and (dialect_of(version, relaxed=True) is VALKEY) == is_valkey
        hint = " (rdb-version-check relaxed tries to load it anyway)" if newer else ""
        raise RdbError(len(magic), f"RDB version {text} is not known{hint}")
    return version


class RdbWriter:
    """Makes an RDB file. Every method returns the bytes that come next; `end()` returns the last ones.

    `compress` and `checksum` are the directives rdbcompression and rdbchecksum. `dialect` names the kind
    of server that will read the file. With `has_field_expiries` (some hash has field expiries), the header
    carries that server's RDB version; otherwise it carries a version that every server reads.
    """

    __slots__ = ("_checksum", "_crc", "_dialect", "_version", "_writer")

    def __init__(
        self,
        *,
        compress: bool = True,
        checksum: bool = True,
        dialect: RdbDialect = RdbDialect.REDIS,
        has_field_expiries: bool = False,
    ) -> None:
        self._version = WRITTEN_VERSIONS[dialect] if has_field_expiries else WRITTEN_VERSION
        self._dialect = dialect
        self._writer = Writer(compress=compress)
        self._checksum = checksum
        self._crc = 0

    def begin(
        self,
        *,
        created_at_s: int,
        used_memory_bytes: int,
        aof_base: bool = False,
        shard_position: bytes = b"",
        replication: tuple[int, bytes, int] | None = None,
    ) -> bytes:
        """The header and the usual aux fields; `replication` is (database of the stream, id, offset)."""
        is_valkey = dialect_of(self._version) is VALKEY
        self._writer.out += b"%b%03d" % (_VALKEY_MAGIC if is_valkey else _MAGIC + b"0", self._version)
        self._put_aux(b"redis-ver", REDIS_VERSION.encode())
        self._put_aux(b"redis-bits", b"64")
        self._put_aux(b"ctime", b"%d" % created_at_s)
        self._put_aux(b"used-mem", b"%d" % used_memory_bytes)
        if replication is not None:
            stream_db, replication_id, offset = replication
            self._put_aux(b"repl-stream-db", b"%d" % stream_db)
            self._put_aux(b"repl-id", replication_id)
            self._put_aux(b"repl-offset", b"%d" % offset)
        if shard_position:
            self._put_aux(b"shoal-position", shard_position)
        self._put_aux(b"aof-base", b"%d" % aof_base)
        return self._take()

    def function(self, code: bytes) -> bytes:
        """A library of functions; Redis wants them before the keys."""
        self._writer.out.append(OP_FUNCTION)
        self._writer.write_string(code)
        return self._take()

    def aux(self, name: bytes, value: bytes) -> bytes:
        self._put_aux(name, value)
        return self._take()

    def begin_aux(self, name: bytes, size: int) -> bytes:
        """Begins an aux field. The caller adds the `size` bytes of its value, which are not checksummed."""
        self._writer.out.append(OP_AUX)
        self._writer.write_string(name)
        self._writer.write_length(size)
        return self._take()

    def module_aux(
        self, name: bytes, version: int, when: int, items: Iterable[int | float | bytes]
    ) -> Iterator[bytes]:
        """Yields a module's auxiliary record in pieces. A server without that module refuses the file."""
        self._writer.out.append(OP_MODULE_AUX)
        for _ in foreign.write_module_aux(self._writer, name, version, when, items):
            yield self._take()
        yield self._take()

    def end(self) -> bytes:
        """The end record and the checksum of all that was returned."""
        self._writer.out.append(OP_END)
        last = self._take()
        return last + (self._crc if self._checksum else 0).to_bytes(_CHECKSUM_BYTES, "little")

    def _put_aux(self, name: bytes, value: bytes) -> None:
        self._writer.out.append(OP_AUX)
        self._writer.write_string(name)
        self._writer.write_string(value)

    def _take(self) -> bytes:
        piece = bytes(self._writer.out)
        self._writer.out.clear()
        return self.summed(piece)

    def summed(self, piece: bytes) -> bytes:
        """Adds records that were encoded elsewhere to the checksum, and returns them."""
        if self._checksum:
            self._crc = crc64(piece, self._crc)
        return piece


class RdbReader:
    """Reads an RDB file from pieces.

    `feed(data)` yields the complete items and buffers the rest. It may hold back a large item even though its
    last byte has arrived, so the caller must call `close()` at the end of the input. After the End item,
    `rest` holds the bytes that follow the file (as in an AOF with an RDB preamble).

    All methods raise RdbError, with the offset in the stream; the reader is unusable afterwards. `limits`
    decides how collections are stored. With `batches`, simple keys come in batches (Strings), which is five
    times as fast; otherwise they come singly like all others (Key). A server that loads a file parses most
    keys itself in `store_keys`, and only the remainder is read here.
    `check` is the directive rdbchecksum, `relaxed` rdb-version-check.
    """

    decodes = True
    """False in a subclass whose `_read_entry` takes all values as they are."""

    __slots__ = (
        "_batches",
        "_check",
        "_collection",
        "_crc",
        "_cut_at",
        "_db",
        "_dialect",
        "_first_opcode",
        "_long",
        "_one_by_one",
        "_pieces",
        "_pieces_bytes",
        "_reader",
        "_relaxed",
        "_size_bytes",
        "_store_keys",
        "_templates",
        "_tries",
        "_wanted_bytes",
        "ended",
        "version",
    )

    def __init__(
        self,
        dialect: DialectCodes = REDIS,
        limits: Limits = DEFAULT,
        *,
        batches: bool = False,
        store_keys: StoreKeys | None = None,
        check: bool = True,
        relaxed: bool = False,
    ) -> None:
        self.version = 0
        self.ended = False
        self._batches = batches
        self._check = check
        self._store_keys = store_keys
        self._one_by_one: Iterator[tuple[bytes, bytes | int]] = iter(())  # a batch being yielded as Keys
        self._dialect = dialect  # replaced if the header is Valkey's
        self._first_opcode = OP_SLOT_INFO  # the lowest opcode that may precede a key's type
        self._reader = Reader(b"", limits=limits)
        self._relaxed = relaxed
        self._size_bytes: int | None = None
        self._pieces: list[bytes] = []
        self._pieces_bytes = 0
        self._wanted_bytes = 0
        self._long: tuple[Key, LongString] | None = None  # a key whose value still lacks bytes
        self._collection: tuple[Key, int, LongCollection] | None = None  # likewise, with its type code
        self._cut_at = -1
        self._tries = 0
        self._templates = templates.HashTemplates()
        self._crc = 0
        self._db = 0

    @property
    def offset(self) -> int:
        """The reader's position in the stream, in bytes."""
        return self._reader.offset

    @property
    def is_valkeys(self) -> bool:
        """Whether the file has the format of Valkey 9.0 and later."""
        return self._dialect is VALKEY

    @property
    def rest(self) -> bytes:
        """The bytes that were fed but belong to no item yielded so far."""
        return b"".join([self._reader.data[self._reader.pos :], *self._pieces])

    def use_limits(self, limits: Limits) -> None:
        """Applies to the values that are yet to be read."""
        self._reader.limits = limits

    def trust(self) -> None:
        """Skips the checksum test, because the caller has already verified the checksum."""
        self._check = False

    def expect(self, size_bytes: int) -> None:
        """Sets the input's maximum size, so that a record claiming to be longer fails at once as damaged."""
        self._size_bytes = size_bytes

    def feed(self, data: bytes | bytearray | memoryview) -> Iterator[Item]:
        """Adds `data` and yields the items that it completes.

        If an iterator is abandoned early, the next call's iterator continues where it stopped.
        """
        assert not self.ended, "fed after the End item"
        self._pieces.append(bytes(data))
        self._pieces_bytes += len(data)
        return self._items()

    def close(self) -> Iterator[Item]:
        """Yields the items held back until now. Raises RdbError if the file is incomplete."""
        if not self.ended:
            self._wanted_bytes = 0
            yield from self._items()
            if not self.ended:
                raise self._truncated(max(self._wanted_bytes, 1))

    def _truncated(self, missing: int) -> RdbError:
        """The error for a truncated last item. Reads the item again, so that the error can name its key."""
        cut = RdbTruncatedError(self._reader.offset, missing)
        if self._long is not None:
            cut = RdbTruncatedError(self._cut_at, self._long[1].missing)
            cut.where = _in_value_of(self._long[0].key, self._dialect.names[STRING])
            return cut
        try:
            self._read_item()
        except RdbTruncatedError as again:
            cut.where = again.where
        return cut

    def _singles(self) -> Iterator[Key]:
        for key, value in self._one_by_one:
            yield Key(key, value, None, None, None, self._db)

    def _items(self) -> Iterator[Item]:
        yield from self._singles()
        if self.ended or self._pieces_bytes < self._wanted_bytes:
            return
        self._join_pieces()
        reader = self._reader
        data = reader.data
        fast_end = len(data) - 2 * _FAST_LENGTH - 3 if self.decodes else 0
        store_keys = self._store_keys
        while True:
            if self._long is not None:
                key, string = self._long
                reader.pos = string.extend(data, reader.pos)
                if string.missing:
                    return
                self._long = None
                yield key
            start = reader.pos
            is_between = self.version and self._collection is None
            if store_keys is not None and is_between and start < len(data) and _begins_key(data[start]):
                reader.pos, count, missing = store_keys(self._db, data, start)
                if count:
                    yield Stored(count)
                    continue
                if 0 < missing < _LONG_BYTES and len(data) - start < _LONG_BYTES:
                    self._want(missing)
                    return
            if start < fast_end and data[start] == STRING and is_between:
                batch = self._read_strings(fast_end)
                if batch.keys:
                    if self._batches:
                        yield batch
                    else:
                        self._one_by_one = zip(batch.keys, batch.values, strict=True)
                        yield from self._singles()
                    continue
            try:
                item = self._read_item()
            except RdbTruncatedError as cut:
                if self._collection is None:
                    reader.pos = start
                self._want(cut.missing)
                return
            if item is None:
                self._cut_at = reader.base + start  # for the error, if the file ends inside a long string
            else:
                yield item
                if type(item) is End:
                    return

    def _read_strings(self, fast_end: int) -> Strings:
        """Reads consecutive records with a short key, a short string and no expiry; there may be none."""
        reader = self._reader
        data, pos = reader.data, reader.pos
        keys: list[bytes] = []
        values: list[bytes | int] = []
        add_key, add_value = keys.append, values.append
        batch_end = min(fast_end, pos + _BATCH_KEYS * _FAST_LENGTH)
        while pos < batch_end and data[pos] == STRING:
            key_start = pos + 2
            key_end = key_start + data[pos + 1]
            size = data[key_end] if key_end - key_start <= _FAST_LENGTH else LZF
            start = key_end + 1
            if size <= _FAST_LENGTH:
                pos = start + size
                value = data[start:pos]
                integer = None if data[start] > _NINE else parse_integer(value)
                add_value(value if integer is None else integer)
            elif INT8 <= size < LZF:
                pos = start + (1 << size - INT8)
                add_value(int.from_bytes(data[start:pos], "little", signed=True))
            else:
                break
            add_key(data[key_start:key_end])
        reader.pos = pos
        return Strings(keys, values, self._db)

    def _join_pieces(self) -> None:
        """Joins the reader's unread data and the new pieces; adds the consumed bytes to the checksum."""
        reader = self._reader
        done = reader.pos
        if self._check:
            self._crc = crc64(memoryview(reader.data)[:done], self._crc)
        reader.base += done
        if done == len(reader.data) and len(self._pieces) == 1:
            reader.data = self._pieces[0]
        else:
            # A large record is joined repeatedly. BytesIO extends bytes in place if it is their only owner.
            joined, reader.data = BytesIO(reader.data[done:]), b""
            joined.seek(0, SEEK_END)
            joined.writelines(self._pieces)
            reader.data = joined.getvalue()
        reader.pos = 0
        self._pieces.clear()
        self._pieces_bytes = 0
        self._wanted_bytes = 0

    def _want(self, missing: int) -> None:
        """Records how many bytes to wait for. Raises RdbError if that exceeds the expected size."""
        reader = self._reader
        if self._size_bytes is not None and reader.base + len(reader.data) + missing > self._size_bytes:
            raise self._truncated(missing)
        self._tries = self._tries + 1 if reader.offset == self._cut_at else 1
        self._cut_at = reader.offset
        if self._tries > _CHEAP_TRIES:
            missing = max(missing, (len(reader.data) - reader.pos) // 2)
        self._wanted_bytes = missing

    def _read_version(self) -> int:
        reader = self._reader
        if is_rdb(reader.data[:HEADER_BYTES]) is False:
            raise RdbError(0, "not an RDB file")
        version = read_header(reader.read_bytes(HEADER_BYTES), relaxed=self._relaxed)
        if dialect_of(version, relaxed=True) is VALKEY:
            self._dialect = VALKEY
        elif version >= _METADATA_SINCE_VERSION:
            self._first_opcode = foreign.KEY_METADATA
        return version

    def _read_item(self) -> Item | None:
        """The next item, or None for a record that yields no item."""
        if not self.version:
            self.version = self._read_version()
            return None
        if self._collection is not None:
            return self._read_collection(*self._collection)
        reader = self._reader
        code = reader.read_byte()
        if code == templates.OP_TEMPLATE and self.version >= templates.SINCE_VERSION and not self.is_valkeys:
            self._templates.read(reader)
            return None
        if code < _FIRST_OPCODE or OP_IDLE <= code <= OP_FREQ or OP_EXPIRE_MS <= code <= OP_EXPIRE_S:
            return self._read_key(code)
        if code == OP_AUX:
            return Aux(reader.read_string(), reader.read_string())
        if code == OP_SELECT_DB:
            return self._read_select()
        if code == OP_RESIZE_DB:
            return ResizeDb(reader.read_length(), reader.read_length())
        if code == OP_SLOT_INFO:
            return SlotInfo(reader.read_length(), reader.read_length(), reader.read_length())
        if code == OP_FUNCTION:
            return Function(reader.read_string())
        if code == OP_MODULE_AUX:
            return foreign.read_module_aux(reader)
        if code == OP_END:
            return self._read_end()
        assert code == OP_FUNCTION_PRE_RELEASE, code
        raise RdbError(reader.offset - 1, "unsupported function format of a Redis 7.0 pre-release")

    def _read_select(self) -> SelectDb:
        reader = self._reader
        db = reader.read_length()
        if db >= DATABASE_MAX:
            raise reader.error(f"invalid database number {db}")
        self._db = db
        return SelectDb(db)

    def _read_key(self, code: int) -> Item | None:
        reader, dialect = self._reader, self._dialect
        if code == OP_SLOT_IMPORT and dialect is VALKEY:
            return self._read_slot_import()
        expire_at_ms = idle_s = freq = None
        while code >= self._first_opcode:
            if code == OP_EXPIRE_MS:
                expire_at_ms = reader.read_int(8)
            elif code == OP_EXPIRE_S:
                expire_at_ms = reader.read_int(4) * 1000
            elif code == OP_IDLE:
                idle_s = reader.read_length()
            elif code == OP_FREQ:
                freq = reader.read_byte()
            elif code == OP_AUX:  # KeyDB's timestamp
                reader.read_string()
                reader.read_string()
            elif code == foreign.KEY_METADATA:
                foreign.pass_over_metadata(reader)
            else:
                raise RdbError(reader.offset - 1, f"opcode {code} between a key's expiry and the key")
            code = reader.read_byte()
        return self._read_entry(code, expire_at_ms, idle_s, freq)

    def _read_entry(
        self, code: int, expire_at_ms: int | None, idle_s: int | None, freq: int | None
    ) -> Item | None:
        """Reads the key and the value that follow the type `code`."""
        reader, dialect = self._reader, self._dialect
        if code not in dialect.names:
            raise RdbError(reader.offset - 1, f"unknown type or opcode {code}")
        key = reader.read_string()
        is_long = len(reader.data) - reader.pos >= _LONG_BYTES
        if is_long and self._store_keys is not None and LongCollection.reads(code, dialect):
            head = Key(key, b"", expire_at_ms, idle_s, freq, self._db)
            self._collection = head, code, LongCollection(code, reader, dialect)
            return None
        try:
            if code == STRING and (long := self._begin_long_string()) is not None:
                self._long = Key(key, long, expire_at_ms, idle_s, freq, self._db), long
                return None
            value = self._read_value(key, code)
        except RdbEmptyError:
            return None
        except RdbError as error:
            error.where = _in_value_of(key, dialect.names[code])
            raise
        return (
            value if isinstance(value, ForeignKey) else Key(key, value, expire_at_ms, idle_s, freq, self._db)
        )

    def _read_collection(self, head: Key, code: int, collection: LongCollection) -> Key | None:
        try:
            key = head._replace(value=collection.read_on())
        except RdbEmptyError:
            key = None
        except RdbError as error:
            error.where = _in_value_of(head.key, self._dialect.names[code])
            raise
        self._collection = None
        return key

    def _begin_long_string(self) -> LongString | None:
        """Reads the length of a string that is streamed; None, and nothing is read, for any other."""
        reader, start = self._reader, self._reader.pos
        if self._store_keys is not None and start < len(reader.data) and reader.data[start] < INT8:
            size = reader.read_length()
            fits = self._size_bytes is None or reader.offset + size <= self._size_bytes
            if fits and size <= STRING_BYTES_MAX and reader.pos + size - len(reader.data) >= _LONG_BYTES:
                return LongString(size)
            reader.pos = start
        return None

    def _read_value(self, key: bytes, code: int) -> Value | ForeignKey:
        """Reads a value; a module's value that is not supported here becomes a ForeignKey."""
        reader, start = self._reader, self._reader.pos
        if code in templates.CODES:
            return self._templates.read_hash(code, reader)
        try:
            return read_value(code, reader, self._dialect)
        except RdbUnsupportedError:
            if code not in self._dialect.foreign:
                raise
            reader.pos = start
            return ForeignKey(key, foreign.pass_over(code, reader), self._db)

    def _read_slot_import(self) -> SlotImport:
        reader = self._reader
        reader.read_string()  # the name of the migration
        slots: set[int] = set()
        for _ in range(reader.read_length()):
            first, last = reader.read_length(), reader.read_length()
            if not first <= last < SLOT_COUNT:
                raise reader.error(f"invalid slot range {first} to {last} in a slot import")
            slots.update(range(first, last + 1))
        return SlotImport(frozenset(slots))

    def _read_end(self) -> End:
        reader = self._reader
        summed_end = reader.pos
        stored = 0
        if self.version >= _CHECKSUM_SINCE_VERSION:
            stored = int.from_bytes(reader.read_bytes(_CHECKSUM_BYTES), "little")
        if stored and self._check and stored != crc64(memoryview(reader.data)[:summed_end], self._crc):
            raise RdbError(reader.base + summed_end, "the checksum does not match")
        self.ended = True
        # The reader may stay alive, and must not keep the bytes of a large value.
        reader.base, reader.data, reader.pos = reader.offset, reader.data[reader.pos :], 0
        return End(bool(stored))
