"""A database variant that also records the events that only keyspace notifications need: key misses and new
keys.

A database is switched to this class while those notifications are on (`note`), and back afterwards. So a
server that does not use them pays nothing, not even a check per key.
"""

from __future__ import annotations

from node.keyspace.changes import EventClass
from node.keyspace.database import Database, Value


class NotingDatabase(Database):
    """Adds no attributes, so that an instance can switch between the two classes. The server's `Changes` says
    which events are wanted.
    """

    __slots__ = ()

    def read(self, key: bytes, slot: int, now_ms: int) -> Value | None:
        value = super().read(key, slot, now_ms)
        if value is None and self._changes.on_missed is not None:
            self._changes.on_missed(key, self.index)
        return value

    def put(self, key: bytes, slot: int, value: Value) -> None:
        before = self.count
        super().put(key, slot, value)
        self._note_new(key, before)

    def _note_new(self, key: bytes, before: int) -> None:
        if self.count > before and self._changes.notes_new:
            self._changes.log.append((EventClass.NEW, b"new", key, self.index))


def note(database: Database, wanted: bool) -> None:
    """Switches a database to `NotingDatabase`, or back to `Database`."""
    database.__class__ = NotingDatabase if wanted else Database
