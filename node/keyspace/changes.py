"""Changes to the keyspace: recorded while a command runs, and applied after it by server/propagation.py.

A handler that changes a key records the change (`Call.changed`). A command is propagated to replicas and the
AOF as the client sent it, unless the handler rewrites it (`Call.rewrite`): a relative expiry becomes an
absolute one, and a random choice becomes its outcome. A key found to be expired is propagated as a separate
DEL (UNLINK with lazyfree-lazy-expire), before the command that found it.
"""

from __future__ import annotations

from collections.abc import Callable

from node.engine.disposal import EXPIRED, removal
from node.engine.events import EventClass as EventClass

Change = tuple[EventClass, bytes, bytes, int]
"""Class, event name, key, database index. A change with an empty name is propagated to replicas, but not
reported to clients that watch the key, block on it or subscribe to its notifications.
"""

Told = tuple[int, list[bytes]]
"""A command as it is propagated, with its database index."""


Sink = Callable[[int, list[bytes]], None]
"""Takes a database index and a command to send to replicas or write to the AOF."""

EncodedSink = Callable[[int, bytes], None]
"""Like `Sink`, for a sequence of commands encoded as arrays of bulk strings."""

MULTI = [b"MULTI"]
ENCODED_MULTI = b"*1\r\n$5\r\nMULTI\r\n"
"""MULTI belongs to no database: a SELECT that the transaction needs comes after it."""


class Changes:
    """One per server; empty between commands.

    `sinks` belongs to server/propagation.py. While it is empty nothing is propagated, so a handler may save
    time by not rewriting its command.
    """

    __slots__ = (
        "expired", "expired_logged", "log", "notes_new", "notes_parts", "notes_replaced", "on_flush",
        "on_missed", "parts", "rewritten", "sinks", "total",
    )  # fmt: skip

    def __init__(self) -> None:
        self.sinks: list[Sink] = []
        self.log: list[Change] = []
        self.expired: list[Told] = []  # propagated before the command
        self.expired_logged = 0  # log entries that come from expiry and not from the command
        self.rewritten: list[Told] | None = None  # propagated instead of the command; None: as received
        self.total = 0  # changes since startup
        self.notes_new = False  # whether to record newly created keys too (node.keyspace.noting)
        self.notes_replaced = False  # whether to record overwritten values too
        self.notes_parts = False  # whether to record the fields that a change affects
        self.parts: dict[int, list[bytes]] = {}  # those fields' names, by the change's index in the log
        self.on_flush: list[Callable[[], None]] = []  # the running command is about to flush databases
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
        """Records that the change at log index `place`, possibly not logged yet, affects field `name`."""
        self.parts.setdefault(place, []).append(name)

    def key_expired(self, db_index: int, key: bytes) -> None:
        """Records that an expired key was removed, and propagates the removal."""
        self.log.append((EventClass.EXPIRED, b"expired", key, db_index))
        self.expired_logged += 1
        self.expired.append((db_index, [removal(EXPIRED), key]))

    def key_evicted(self, db_index: int, key: bytes, told: list[bytes] | None) -> None:
        """Records that a key was evicted, and propagates the command `told` unless it is None."""
        self.log.append((EventClass.EVICTED, b"evicted", key, db_index))
        self.expired_logged += 1
        if told is not None:
            self.expired.append((db_index, told))

    def fields_expired(self, db_index: int, key: bytes, fields: list[bytes], was_last: bool) -> None:
        """Records that expired hash fields were removed, and with `was_last` the key too.

        One HDEL propagates both, because a replica also removes the key with its last field.
        """
        if self.notes_parts:
            self.parts[len(self.log)] = fields
        self.log.append((EventClass.HASH, b"hexpired", key, db_index))
        self.expired_logged += 1
        if was_last:
            self.log.append((EventClass.GENERIC, b"del", key, db_index))
            self.expired_logged += 1
        self.expired.append((db_index, [b"HDEL", key, *fields]))
