"""What commands did to the keyspace: recorded while they run, applied after them by server/propagation.py.

A handler that changes a key records it (`Call.changed`). Commands travel to replicas and into the AOF as the
client sent them unless the handler says how they shall be told instead (`Call.rewrite`): a relative expiry
becomes an absolute one, a random choice its outcome. A key found to have expired is told as a DEL of its own
(UNLINK with lazyfree-lazy-expire), before the command that found it.
"""

from __future__ import annotations

from collections.abc import Callable

from node.engine.disposal import EXPIRED, removal
from node.engine.events import EventClass as EventClass

Change = tuple[EventClass, bytes, bytes, int]
"""Class, event name, key, database index. An empty name: replicas are told, but nobody who watches, waits for
or is notified of the key.
"""

Told = tuple[int, list[bytes]]
"""A command as it is told to replicas, with its database index."""


Sink = Callable[[int, list[bytes]], None]
"""Takes a database index and a command to be told to replicas or written to the AOF."""

EncodedSink = Callable[[int, bytes], None]
"""The same for commands in a row, encoded as arrays of bulk strings."""

MULTI = [b"MULTI"]
ENCODED_MULTI = b"*1\r\n$5\r\nMULTI\r\n"
"""It is for no database: a SELECT that the transaction needs stands behind it."""


class Changes:
    """One per server; empty between commands.

    While there are no `sinks`, which belong to server/propagation.py, nobody is told anything, and a
    handler in a hurry need not say how it is to be told.
    """

    __slots__ = (
        "expired", "expired_logged", "log", "notes_new", "notes_parts", "notes_replaced", "on_flush",
        "on_missed", "parts", "rewritten", "sinks", "total",
    )  # fmt: skip

    def __init__(self) -> None:
        self.sinks: list[Sink] = []
        self.log: list[Change] = []
        self.expired: list[Told] = []  # told before the command
        self.expired_logged = 0  # entries of the log that come from expiry and not from the command
        self.rewritten: list[Told] | None = None  # told in the command's place; None: as it came
        self.total = 0  # changes since the start
        self.notes_new = False  # whether keys that come to be are recorded, too (node.keyspace.noting)
        self.notes_replaced = False  # so are values in whose place others come
        self.notes_parts = False  # whether the fields that a change concerns are, too
        self.parts: dict[int, list[bytes]] = {}  # their names, by the place of the change in the log
        self.on_flush: list[Callable[[], None]] = []  # the command that runs empties databases
        self.on_missed: Callable[[bytes, int], None] | None = None  # a read found nothing: key, database

    def clear(self) -> None:
        self.total += len(self.log)
        self.log.clear()
        if self.parts:
            self.parts.clear()
        self.rewritten = None
        if self.expired_logged:
            self.expired.clear()
            self.expired_logged = 0

    def note_part(self, place: int, name: bytes) -> None:
        """The change that has this place in the log, or will have it, concerns a field of this name."""
        self.parts.setdefault(place, []).append(name)

    def key_expired(self, db_index: int, key: bytes) -> None:
        """A key's time was over and it has been removed: replicas are told so."""
        self.log.append((EventClass.EXPIRED, b"expired", key, db_index))
        self.expired_logged += 1
        self.expired.append((db_index, [removal(EXPIRED), key]))

    def key_evicted(self, db_index: int, key: bytes, told: list[bytes] | None) -> None:
        """A key has been removed to make room; replicas are told `told`, unless that is None."""
        self.log.append((EventClass.EVICTED, b"evicted", key, db_index))
        self.expired_logged += 1
        if told is not None:
            self.expired.append((db_index, told))

    def fields_expired(self, db_index: int, key: bytes, fields: list[bytes], was_last: bool) -> None:
        """Fields of a hash whose time was over have been removed, and with `was_last` the key.

        One HDEL tells replicas both: there too the key goes with its last field.
        """
        if self.notes_parts:
            self.parts[len(self.log)] = fields
        self.log.append((EventClass.HASH, b"hexpired", key, db_index))
        self.expired_logged += 1
        if was_last:
            self.log.append((EventClass.GENERIC, b"del", key, db_index))
            self.expired_logged += 1
        self.expired.append((db_index, [b"HDEL", key, *fields]))
