"""What a handler sees: one `Call` per session, whose time and slot are updated before each command.

A handler reaches the database, the reply encoder and the record of changes through it, and nothing else:
no socket, no AOF, no replica.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.engine.crc16 import key_slot
from node.keyspace.changes import Changes, EventClass
from node.keyspace.database import Database, Value
from node.resp.encode import RESP2, Encoder
from node.values.limits import Limits

if TYPE_CHECKING:
    from node.client.session import Session

Served = bytearray
"""Per slot: 1 if its keys are served here without further checks, 0 if the full path must decide."""


class Call:
    """The context of the running command.

    `slot` is that of the command's first key (any slot when it has none); `now_ms` is the turn's time.
    """

    __slots__ = ("changes", "databases", "db", "now_ms", "reply", "served", "session", "slot")

    session: Session

    def __init__(self, databases: list[Database], changes: Changes, served: Served, now_ms: int) -> None:
        self.databases = databases
        self.db = databases[0]
        self.changes = changes
        self.served = served
        self.now_ms = now_ms
        self.slot = 0
        self.reply: Encoder = RESP2

    def changed(self, kind: EventClass, event: bytes, key: bytes) -> None:
        """Records that `key` changed; `event` is the name used in keyspace notifications."""
        self.changes.log.append((kind, event, key, self.db.index))

    def changed_in(self, db: Database, kind: EventClass, event: bytes, key: bytes) -> None:
        """Like `changed`, for a key in a database other than the session's."""
        self.changes.log.append((kind, event, key, db.index))

    def rewrite(self, *commands: list[bytes]) -> None:
        """Propagates these commands (possibly none) instead of the running one.

        The running command must already have recorded its changes.
        """
        assert self.changes.log, "only a command that changed something is told at all"
        index = self.db.index
        self.changes.rewritten = [(index, command) for command in commands]

    @property
    def limits(self) -> Limits:
        """The limits for compact collections; `call.db.limits` is the same and faster."""
        return self.db.limits

    def read(self, key: bytes) -> Value | None:
        """The value of any key of the request, for reading."""
        return self.db.read(key, key_slot(key), self.now_ms)

    def inspect(self, key: bytes) -> Value | None:
        """Like `read`, for introspection: a missing key triggers no notification."""
        return Database.read(self.db, key, key_slot(key), self.now_ms)

    def peek(self, key: bytes) -> Value | None:
        """The value of any key of the request, without counting a hit or a miss."""
        return self.db.peek(key, key_slot(key), self.now_ms)

    def remove(self, key: bytes) -> Value | None:
        """Removes any key of the request and returns its value."""
        return self.db.remove(key, key_slot(key))
