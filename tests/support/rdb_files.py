"""RDB files for tests, with whatever keys in whatever order."""

from collections.abc import Iterable, Iterator
from typing import Any

from node.dataset.changes import Changes
from node.dataset.database import Database, Policy
from node.engine.keyspace.partition import Table
from node.engine.keyspace.snapshot import KeySnapshot
from node.engine.keyspace.use_clock import UseClock
from node.formats.rdb.file import OP_EXPIRE_MS, OP_FREQ, OP_IDLE, OP_RESIZE_DB, OP_SELECT_DB, RdbWriter
from node.formats.rdb.key_writer import RdbEncoder
from node.formats.rdb.value import STRING, Value, write_value
from node.persistence.snapshot import Snapshots, StreamPosition

# key, value, expire_at_ms, idle_s, freq: the first five fields of a Key.
type Entry = tuple[bytes, Value, int | None, int | None, int | None]


class FileWriter(RdbWriter):
    """Writes keys one by one too, where a server writes tables."""

    __slots__ = ()

    def select(self, db: int, *, key_count: int, expire_count: int) -> bytes:
        """Selects database `db` for the keys that follow, with its counts of all and of expiring keys."""
        writer = self._writer
        writer.out.append(OP_SELECT_DB)
        writer.write_length(db)
        writer.out.append(OP_RESIZE_DB)
        writer.write_length(key_count)
        writer.write_length(expire_count)
        return self._take()

    def table(self, table: Table, usage: tuple[UseClock, int] | None = None) -> Iterator[bytes]:
        """As the only one of database 0, in the server's steps."""
        database = Database(0, Changes(), Policy())
        database.slots[0], database.count = table, len(table)
        keys = KeySnapshot([database], RdbEncoder(self._writer.compress, self._dialect.reader, usage))
        while keys.goes_on:
            keys.step(60, 64 * 1024)
            yield self.summed(keys.take()[0])

    def key(
        self,
        key: bytes,
        value: Value,
        expire_at_ms: int | None = None,
        idle_s: int | None = None,
        freq: int | None = None,
    ) -> bytes:
        writer = self._writer
        out = writer.out
        if expire_at_ms is not None:
            out.append(OP_EXPIRE_MS)
            out += expire_at_ms.to_bytes(8, "little", signed=True)
        if idle_s is not None:
            out.append(OP_IDLE)
            writer.write_length(idle_s)
        if freq is not None:
            out += bytes((OP_FREQ, freq))
        type_at = len(out)
        out.append(STRING)
        writer.write_string(key)
        out[type_at] = write_value(value, writer)
        return self._take()

    def keys(self, entries: Iterable[Entry]) -> bytes:
        return b"".join([self.key(*entry) for entry in entries])


def rdb_of(snapshots: Snapshots, position: StreamPosition | None = None, **options: Any) -> bytes:
    """The file that a server would write now."""
    return b"".join(snapshots.at_once(snapshots.rdb(position, **options)))


def alternating_databases(key_count: int) -> bytes:
    """A file as writes force it out: the keys `key:N` take turns in databases 2, 1 and 0, and hold N."""
    writer = FileWriter()
    pieces = [writer.begin(created_at_s=1, used_memory_bytes=1)]
    for number in range(key_count):
        pieces.append(writer.summed(bytes((OP_SELECT_DB, 2 - number % 3))))
        pieces.append(writer.key(b"key:%d" % number, number))
    return b"".join([*pieces, writer.end()])


def of_keydb(expire_at_ms: int) -> bytes:
    """A file of an active KeyDB: a timestamp precedes each key, and the hash `fields` has a field's TTL."""
    writer = FileWriter()

    def stamp() -> bytes:
        return writer.aux(b"mvcc-tstamp", b"1882348234823482348")

    return b"".join(
        [
            writer.begin(created_at_s=1, used_memory_bytes=1),
            stamp(),
            writer.key(b"plain", b"a"),
            writer.summed(bytes((OP_EXPIRE_MS,)) + expire_at_ms.to_bytes(8, "little")),
            stamp(),
            writer.key(b"expiring", b"b"),
            stamp(),
            writer.summed(b"\x04\x06fields\x01\x01f\x01v"),
            writer.aux(b"keydb-subexpire-key", b"f"),
            writer.aux(b"keydb-subexpire-when", b"%d" % expire_at_ms),
            stamp(),
            writer.key(b"last", b"c"),
            writer.end(),
        ]
    )
