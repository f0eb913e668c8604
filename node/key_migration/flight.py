"""Keys in flight to another node: they must not change here until that node has replied.

While a key is in flight, reads are served and writes to it wait. The writes run again, through all gates,
once the key has landed: either it is gone and the client is redirected, or it has stayed. So no write is lost
or applied twice. In a cluster, only the affected slots leave the dispatcher's fast path (`Slots`), so other
slots pay nothing; on a standalone server, all writes leave it.

Some changes pass no gate: a key expires, a database is flushed, or a client that was blocked on another key
moves an element to this one. Such changes are recorded (`changed`), and the key is sent again.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from typing import Protocol

from node.base.guards import Guard, Guards
from node.client.registry import POSTPONED, Clients
from node.engine.crc16 import key_slot
from node.keyspace.changes import Change, EventClass
from node.registry.keyspec import KeyFlag
from node.registry.registry import Command
from node.registry.spec import Flag
from node.client.session import Block, Session

DatabaseKey = tuple[int, bytes]
"""Database index and key."""

Watcher = Callable[[list[Change]], None]


class Slots(Protocol):
    """Keeps requests for a slot off the fast path."""

    def hold(self, slot: int) -> None: ...
    def free(self, slot: int) -> None: ...


class WritesHeld:
    """`Slots` for a standalone server, where a request may have keys of several slots: while any slot is
    held, all writes take the full path.
    """

    def __init__(self, guards: Guards) -> None:
        self._guards = guards
        self._held = 0

    def hold(self, slot: int) -> None:  # noqa: ARG002  all slots are treated alike
        self._held += 1
        self._guards.set(Guard.IN_FLIGHT, True)

    def free(self, slot: int) -> None:  # noqa: ARG002
        self._held -= 1
        self._guards.set(Guard.IN_FLIGHT, self._held > 0)


class KeysInFlight:
    """All of a node's keys in flight. `changed` holds the keys that were modified after they were sent."""

    def __init__(self, clients: Clients, watchers: list[Watcher], slots: Slots) -> None:
        """`watchers` is the list from server/propagation.py; we are in it only while a key is in flight."""
        self._clients = clients
        self._watchers = watchers
        self._slots = slots
        self._held: Counter[int] = Counter()
        self._waiting: dict[DatabaseKey, list[Session]] = {}  # the clients waiting for each key in flight
        self.changed: set[DatabaseKey] = set()

    def __contains__(self, key: DatabaseKey) -> bool:
        return key in self._waiting

    def __len__(self) -> int:
        return len(self._waiting)

    def depart(self, db_index: int, keys: Iterable[bytes]) -> None:
        """Marks the keys as in flight. The gate has ensured that none of them is in flight already."""
        if not self._waiting:
            self._watchers.append(self._noticed)
        for key in keys:
            assert (db_index, key) not in self._waiting
            self._waiting[(db_index, key)] = []
            slot = key_slot(key)
            self._held[slot] += 1
            if self._held[slot] == 1:
                self._slots.hold(slot)

    def land(self, db_index: int, key: bytes) -> None:
        """Releases the key; clients that waited for it resume at the end of the turn."""
        waiting = self._waiting.pop((db_index, key))
        self.changed.discard((db_index, key))
        slot = key_slot(key)
        self._held[slot] -= 1
        if not self._held[slot]:
            del self._held[slot]
            self._slots.free(slot)
        if not self._waiting:
            self._watchers.remove(self._noticed)
        for session in list(waiting):
            self._clients.end_block(session)
            session.transport.resume()

    def hindrance(self, session: Session, command: Command, argv: list[bytes]) -> Block | None:
        """A Block if the request would write a key in flight: it waits, and is then run again."""
        if not self._waiting or not command.has_keys or command.flags & Flag.READONLY:
            return None
        try:
            keys = command.keys_of(argv)
        except ValueError:
            return None  # the handler reports what is wrong with the request
        index = session.call.db.index
        for position, flags in keys:
            waiting = self._waiting.get((index, argv[position]))
            if waiting is not None and not flags & KeyFlag.RO:
                return _wait(session, waiting)
        return None

    def _noticed(self, changes: list[Change]) -> None:
        for kind, _, key, index in changes:
            if kind is EventClass.DATABASE:
                self.changed.update(each for each in self._waiting if each[0] == index)
            elif (index, key) in self._waiting:
                self.changed.add((index, key))


def _wait(session: Session, waiting: list[Session]) -> Block:
    waiting.append(session)
    return Block(
        POSTPONED, None, lambda: b"", lambda: waiting.remove(session), retry=True, may_time_out=False
    )
