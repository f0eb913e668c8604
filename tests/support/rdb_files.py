"""RDB files for tests, with whatever keys in whatever order."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TypeAlias

from node.engine.keyspace.partition import Table
from node.engine.keyspace.slots import Slots
from node.formats.rdb.file import OP_EXPIRE_MS, OP_FREQ, OP_IDLE, RdbWriter, Usage
from node.formats.rdb.value import STRING, Value, write_value

# key, value, expire_at_ms, idle_s, freq: the first five fields of a Key.
Entry: TypeAlias = tuple[bytes, Value, int | None, int | None, int | None]


class FileWriter(RdbWriter):
    """Writes keys one by one too, where a server writes tables."""

    __slots__ = ()

    def table(self, table: Table, usage: Usage | None = None) -> Iterator[bytes]:
        """As the only one of a database."""
        slots = Slots()
        slots[0] = table
        return self.tables(slots, usage)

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
