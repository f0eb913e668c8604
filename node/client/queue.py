"""A session's transaction state: the requests queued since MULTI, and the keys it watches.

A request is queued after it has passed every gate, in the form in which it will run: command, arguments,
slot. For EXEC, the gates check all of them again as one request (`as_one`): it writes if any of them writes,
it may run on a loading node only if all of them may, and it has all their keys.

Source: https://redis.io/docs/interact/transactions/; the cluster specification, "Multi-keys operations".
"""

from __future__ import annotations

from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, NamedTuple, Protocol

from node.base.integers import parse_integer
from node.registry.keyspec import KeyFlag
from node.registry.registry import Command
from node.registry.spec import Flag

if TYPE_CHECKING:
    from node.keyspace.database import Database
    from node.client.call import Call
    from node.client.session import Session

AT_ONCE = frozenset((b"EXEC", b"DISCARD", b"MULTI", b"WATCH", b"QUIT", b"RESET"))
"""Commands that run at once inside a transaction."""

_OF_ANY = Flag.WRITE | Flag.DENYOOM | Flag.MAY_REPLICATE
_OF_ALL = Flag.STALE | Flag.LOADING | Flag.ALLOW_BUSY
_SHARD_CHANNELS = Flag.PUBSUB  # keys that are channels are routed in their own way


class Queued(NamedTuple):
    """A request as it will run."""

    command: Command
    argv: list[bytes]
    slot: int


WatchedKey = tuple[int, bytes]
"""Database index and key."""


class Watch:
    """One client's watched keys. `keys` says whether each key existed; None: it was already expired.

    Once `touched`, it no longer watches anything.
    """

    __slots__ = ("keys", "touched")

    def __init__(self) -> None:
        self.keys: dict[WatchedKey, bool | None] = {}
        self.touched = False


class Units(Protocol):
    """How several commands run as one (`node.dispatch.dispatcher`): for EXEC, scripts and modules.

    Inside `with units.unit(session):`, each `units.run_within(...)` runs a command and applies its changes.
    No other client's command runs in between, and no command blocks. Clients blocked on keys are served after
    the last command. All changes are propagated together, wrapped in MULTI and EXEC if there are several. A
    nested unit is part of the outer one.
    """

    def unit(self, session: Session) -> AbstractContextManager[None]: ...

    def begin_unit(self, session: Session) -> bool:
        """Like `unit`, without the cost of a `with`. Pass the result to `end_unit`."""

    def end_unit(self, session: Session, denied: bool) -> None: ...

    def run_within(self, session: Session, command: Command, argv: list[bytes], slot: int) -> bytes:
        """Returns the reply. `slot` is the first key's (any slot without keys); no gate is checked."""


class Queue:
    """One open transaction. It is `broken` once a request was refused: EXEC will then run nothing.

    `selected` is the database chosen by the last queued SELECT, or None.
    """

    __slots__ = ("_last", "broken", "of_all", "of_any", "requests", "selected", "size_bytes")

    def __init__(self) -> None:
        self.requests: list[Queued] = []
        self.broken = False
        self.selected: Database | None = None
        self.size_bytes = 0  # total size of all arguments
        self._last: Command | None = None  # its flags are already in `of_any` and `of_all`
        self.of_any = 0
        self.of_all = _OF_ALL | _SHARD_CHANNELS

    def __len__(self) -> int:
        return len(self.requests)

    def add(self, command: Command, argv: list[bytes], slot: int, flags: int | None = None) -> None:
        """`flags` are the request's, if they differ from the command's."""
        self.requests.append(Queued(command, argv, slot))
        self.size_bytes += sum(map(len, argv))
        if command is self._last and flags is None:
            return  # pipelines often repeat a command
        self._last = command if flags is None else None
        flags = command.flags if flags is None else flags
        self.of_any |= flags
        self.of_all &= flags

    def select(self, argv: list[bytes], call: Call) -> None:
        """To be called with each SELECT that is queued. `call` is the session's."""
        self.selected = _selected(argv, call) or self.selected

    def as_one(self, execute: Command, call: Call) -> tuple[Command, list[bytes]]:
        """EXEC as the gates see it: a command with all queued flags and keys, and a request of those keys.

        `call` is the session's.
        """
        argv, positions = [execute.name], []
        database, databases = call.db, [call.db]
        spans = False
        for command, words, _ in self.requests:
            if command.name == b"SELECT":
                database = _selected(words, call) or database
            for at, flag in _keys_of(command, words):
                positions.append((len(argv), flag))
                argv.append(words[at])
                databases.append(database)
            spans |= spans_databases(command, words)
        whole = Whole(execute, self, positions)
        whole.databases, whole.spans = databases, spans
        return whole, argv


def _selected(select: list[bytes], call: Call) -> Database | None:
    """The database that a SELECT names; None if there is no such database."""
    index = parse_integer(select[1])
    return None if index is None or not 0 <= index < len(call.databases) else call.databases[index]


def spans_databases(command: Command, argv: list[bytes]) -> bool:
    """Whether a request names keys in two databases; only one of them may have migrated with its slot."""
    if command.name == b"COPY":
        return any(word.upper() == b"DB" for word in argv[3:])
    return command.name == b"MOVE" or (isinstance(command, Whole) and command.spans)


class Whole(Command):
    """EXEC combined with its requests. Its arguments are their keys; `databases` has each one's database."""

    __slots__ = ("_positions", "databases", "spans")

    databases: list[Database]
    spans: bool

    def __init__(self, execute: Command, queue: Queue, positions: list[tuple[int, KeyFlag]]) -> None:
        super().__init__(execute.spec, execute.run)
        of_all = queue.of_all & (execute.flags | _SHARD_CHANNELS)
        flags = (execute.flags & ~_OF_ALL) | of_all | (queue.of_any & _OF_ANY)
        self.is_write = bool(flags & Flag.WRITE)
        self.flags = flags if self.is_write else flags | Flag.READONLY
        self.has_keys = bool(positions)
        self._positions = positions

    def keys_of(self, argv: list[bytes]) -> list[tuple[int, KeyFlag]]:  # noqa: ARG002  those of as_one
        return self._positions


def _keys_of(command: Command, argv: list[bytes]) -> list[tuple[int, KeyFlag]]:
    if not command.has_keys:
        return []
    try:
        return command.keys_of(argv)
    except ValueError:
        return []  # the handler reports the malformed request
