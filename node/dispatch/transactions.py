"""MULTI, EXEC and WATCH: requests that run together, provided that no watched key has changed.

MULTI opens a queue (`node.client.queue`). EXEC runs the queue as one unit, unless a request was refused
while queueing (EXECABORT) or a watched key has been touched since (null).

A watch ends at the first touch: the client is flagged and all its keys are dropped, so a key that changes
often costs nothing more. Any change touches a key, including expiry and eviction. FLUSHALL, SWAPDB and
loading another data set touch the keys that existed before or exist afterwards, unless they had expired.
Whether a key exists is recorded when the watch starts; any change since then would have ended the watch. A
key that has expired by EXEC counts as touched even if it has not been removed yet. A key that had already
expired at WATCH (a replica hides it until its primary's DEL arrives) is not touched by its removal.

As in Redis, a change to only the consumer groups of an existing stream does not touch it: a client may watch
a stream, read it through a group, and acknowledge in the transaction.

Unwatched keys cost nothing: we look at changes only while some client watches a key.

Source: https://redis.io/docs/interact/transactions/, https://redis.io/commands/watch/
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

from node.base.clock import Clock
from node.base.errors import CommandError
from node.base.free_memory import can_allocate
from node.engine.crc16 import key_slot
from node.keyspace.changes import Change, EventClass
from node.keyspace.database import Database
from node.observe.info import Size, Sources
from node.registry.registry import Command
from node.resp.encode import error
from node.client.queue import Queue, Queued, Units, Watch, WatchedKey
from node.client.session import Session

_LARGE_BYTES = 1 << 20
_TOO_LARGE = error(b"OOM the command was executed, but its reply is too large")
EXECABORT = b"EXECABORT Transaction discarded because of previous errors."

_GROUP_EVENTS = frozenset(
    (
        b"", b"xgroup-create", b"xgroup-createconsumer", b"xgroup-delconsumer", b"xgroup-setid",
        b"xgroup-destroy", b"xsetid",
    )
)  # fmt: skip
"""Deliveries and acknowledgements have an empty event name."""

Watcher = Callable[[list[Change]], None]
Refusal = Callable[[Session, Command, list[bytes]], bytes | None]


class Transactions:
    """One per node. `refusal` returns the error for a request that a restricted session may not run; `units`
    returns the dispatcher.
    """

    def __init__(
        self,
        clock: Clock,
        databases: list[Database],
        watchers: list[Watcher],
        refusal: Refusal,
        units: Callable[[], Units],
    ) -> None:
        """`watchers` is the list from server/propagation.py; we are in it only while a key is watched."""
        self._clock = clock
        self._databases = databases
        self._hooks = watchers
        self._watched: dict[WatchedKey, dict[Session, Watch]] = {}
        self._refusal = refusal
        self._units = units

    # Transactions

    def begin(self, session: Session) -> None:
        """MULTI. Raises CommandError."""
        if session.queue is not None:
            raise CommandError(b"ERR MULTI calls can not be nested")
        session.queue = Queue()
        session.update_guard()

    def discard(self, session: Session) -> None:
        """Ends the transaction, if one is open, and the watch."""
        session.queue = None
        session.asking = False
        session.update_guard()
        self.unwatch(session)

    def execute(self, session: Session) -> list[bytes] | None:
        """EXEC: the replies; None when a watched key was touched. Raises CommandError."""
        queue = session.queue
        if queue is None:
            raise CommandError(b"ERR EXEC without MULTI")
        touched = self.is_touched(session)
        self.discard(session)
        if queue.broken:
            raise CommandError(EXECABORT)
        if touched:
            return None
        units = self._units()
        with units.unit(session):
            if session.from_primary:
                return self._obey(units, session, queue.requests)
            return _affordable(self._run(units, session, request) for request in queue.requests)

    @staticmethod
    def _obey(units: Units, session: Session, requests: list[Queued]) -> list[bytes]:
        """Runs a primary's transaction up to the first error, which becomes the last reply. The commands
        after it assume data that this node does not have.
        """
        replies = []
        for request in requests:
            replies.append(units.run_within(session, *request))
            if replies[-1][:1] == b"-":
                session.last_command = request.command
                break
        return replies

    def _run(self, units: Units, session: Session, request: Queued) -> bytes:
        """Runs a queued request, if it is still allowed."""
        refusal = self._refusal(session, request.command, request.argv) if session.restricted else None
        return units.run_within(session, *request) if refusal is None else error(refusal)

    # Watching

    @property
    def watched(self) -> Mapping[WatchedKey, object]:
        """A live view of the watched keys."""
        return self._watched

    def watch(self, session: Session, keys: list[bytes]) -> None:
        """WATCH: keys of the session's database. Raises CommandError."""
        if session.queue is not None:
            raise CommandError(b"ERR WATCH inside MULTI is not allowed")
        watch = session.watch
        if watch is None:
            watch = session.watch = Watch()
        if watch.touched:
            return
        index = session.call.db.index
        for key in keys:
            watched = (index, key)
            if watched not in watch.keys:
                watch.keys[watched] = self._is_there(watched)
                if not self._watched:
                    self._hooks.append(self._noticed)
                self._watched.setdefault(watched, {})[session] = watch

    def unwatch(self, session: Session) -> None:
        """Drops all of the session's watches; also safe for a closed session."""
        watch, session.watch = session.watch, None
        if watch is not None:
            self._forget_keys(session, watch)

    def _forget_keys(self, session: Session, watch: Watch) -> None:
        if not watch.keys:
            return
        for watched in watch.keys:
            sessions = self._watched[watched]
            del sessions[session]
            if not sessions:
                del self._watched[watched]
        watch.keys.clear()
        if not self._watched:
            self._hooks.remove(self._noticed)

    def _is_there(self, watched: WatchedKey) -> bool | None:
        index, key = watched
        database = self._databases[index]
        partition = database.slots[key_slot(key)]
        if partition is None or key not in partition:
            return False
        return None if self._is_over(database, key) else True

    def _is_over(self, database: Database, key: bytes) -> bool:
        deadline_ms = database.deadline(key)
        return deadline_ms is not None and deadline_ms <= self._clock.now_ms

    def is_touched(self, session: Session) -> bool:
        """Whether a key that the session watches has changed since."""
        watch = session.watch
        if watch is None:
            return False
        return watch.touched or any(
            was_there is not None and self._is_over(self._databases[index], key)
            for (index, key), was_there in watch.keys.items()
        )

    # Keys change

    def _noticed(self, changes: list[Change]) -> None:
        watched = self._watched
        for kind, event, key, index in changes:
            if kind is EventClass.DATABASE:
                self.database_replaced(index)
            elif (index, key) in watched:
                self._touch((index, key), event in _GROUP_EVENTS)

    def _touch(self, watched: WatchedKey, only_groups: bool) -> None:
        for session, watch in list(self._watched.get(watched, {}).items()):
            if watch.keys[watched] is None and self._is_there(watched) is False:
                watch.keys[watched] = False  # the client already saw it as missing
            elif watch.keys[watched] and only_groups:
                continue
            else:
                watch.touched = True
                self._forget_keys(session, watch)

    def database_replaced(self, index: int) -> None:
        """Called when a database was flushed or its contents were replaced."""
        for watched in [watched for watched in self._watched if watched[0] == index]:
            there_now = self._is_there(watched)
            for session, watch in list(self._watched.get(watched, {}).items()):
                if watch.keys[watched] or there_now:
                    watch.touched = True
                    self._forget_keys(session, watch)
                else:
                    watch.keys[watched] = there_now

    def all_replaced(self) -> None:
        """Called when another data set has replaced ours."""
        for index in {index for index, _ in self._watched}:
            self.database_replaced(index)

    def recheck(self) -> None:
        """Touches the watched keys that disappeared without a change event, as when a slot is dropped."""
        for watched in list(self._watched):
            if self._is_there(watched) is False:
                for session, watch in list(self._watched.get(watched, {}).items()):
                    if watch.keys[watched]:
                        watch.touched = True
                        self._forget_keys(session, watch)

    def info(self) -> Sources:
        """Fields of INFO clients."""
        return {"watching_clients": self._watching, "total_watched_keys": Size(self._watched)}

    def _watching(self) -> int:
        """How many clients are watching keys."""
        watched = self._watched
        return len({session for sessions in watched.values() for session in sessions}) if watched else 0


def _affordable(replies: Iterable[bytes]) -> list[bytes]:
    """The replies, with an error in place of each for which there is no memory: see node.engine.request."""
    kept = []
    size_bytes, granted_bytes = 0, _LARGE_BYTES
    for reply in replies:
        needed_bytes = size_bytes + len(reply)
        if needed_bytes > granted_bytes and can_allocate(3 * needed_bytes):
            granted_bytes = needed_bytes * 5 // 4
        if needed_bytes <= granted_bytes:
            size_bytes = needed_bytes
        kept.append(reply if needed_bytes <= granted_bytes else _TOO_LARGE)
    return kept
