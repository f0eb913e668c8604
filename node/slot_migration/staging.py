"""Holds imported keys until the hand-over, in separate databases that no client sees.

SCAN, DBSIZE, RANDOMKEY and the like only look at the node's own databases, so staged keys need no hiding. If
an import fails or the process exits, its keys need not be picked out of other data. At the hand-over the
slots' tables are moved as a whole (`Database.absorb`), in a time that depends on the number of slots, not of
keys.

The source's commands run here like a primary's on a replica: a key expires only when the source says so,
internal forms of commands are accepted, and neither the limits nor the permissions of a client apply.
They count as a use of their keys, which would otherwise be the first to be evicted.
"""

from collections.abc import Callable

from gossip.slots import SLOT_COUNT, SlotSet
from node.base.errors import CommandError
from node.base.integers import parse_integer
from node.client.client import Client
from node.dataset.changes import Changes
from node.dataset.database import Database, Policy
from node.engine.core import templates
from node.registry.command import Command
from node.registry.registry import CommandTable
from node.slot_migration.feed import slots_of
from node.slot_migration.runs import run_ordinary

Propagate = Callable[[int, list[bytes]], None]
"""Propagates a command, with its database, to replicas and the AOF."""

_NOTHING = frozenset((b"MULTI", b"EXEC", b"PING"))
"""An import becomes visible all at once, so MULTI and EXEC have no effect on it."""


class StagingError(Exception):
    """A command that cannot be part of an import; the text says why."""


class Staging:
    """The staged keys of `slots`; runs commands on them. `propagate` comes from node.dispatch.propagation."""

    def __init__(
        self,
        live: list[Database],
        changes: Changes,
        table: CommandTable,
        propagate: Propagate,
        slots: SlotSet,
    ) -> None:
        policy = Policy()
        policy.expires = policy.active_expiry = False
        policy.from_primary = True
        self.slots = slots
        self.databases = [each.empty_copy(changes, policy) for each in live]
        for database in self.databases:
            database.databases, database.uses = self.databases, live[0].uses
        self._live = live
        self._changes = changes
        self._table = table
        self._fast = table.of_one_key
        self._propagate = propagate
        self._served = bytearray(SLOT_COUNT)
        for slot in slots:
            self._served[slot] = 1
        self._source = Client(0, self.databases, changes, self._served)  # the client that commands see
        self._source.from_primary = True

    def __del__(self) -> None:
        for database in self.databases:
            database.databases = None  # a cycle would keep their memory

    def __contains__(self, slot: int) -> bool:
        return bool(self._served[slot])

    def owns(self, db: Database, argv: list[bytes]) -> bool:
        """Whether the keys of a command in `db` are in our slots."""
        command = self._fast.get(argv[0])
        if command is not None and len(argv) > 1 and command.has_one_key:
            return bool(self._served[db.key_slot(argv[1])])
        slots = slots_of(db, self._table.resolve(argv, declared=True), argv)
        return bool(slots) and slots[0] in self

    @property
    def count(self) -> int:
        """How many keys there are."""
        return sum(database.count for database in self.databases)

    def apply(self, client: Client, argv: list[bytes], db: Database | None = None) -> None:
        """Runs a command received on `client`, in `db` or else the selected database. Raises StagingError."""
        db = client.db if db is None else db
        command = self._fast.get(argv[0])
        if command is None or not command.has_one_key or not command.arity_fits(len(argv)):
            command = self._resolve(client, argv)
            if command is None:
                return
        slot = db.key_slot(argv[1]) if command.has_one_key else self._slot_of(db, command, argv)
        if not self._served[slot]:
            raise StagingError(f"a key of slot {slot}, which is not being imported")
        self._run(self._source_like(client, db), command, argv, slot)

    def apply_ordinary(self, client: Client, requests: list[list[bytes]]) -> int:
        """Runs the leading `requests` that do not need the full `apply`; returns how many."""
        source = self._source_like(client, client.db)
        return run_ordinary(requests, self._fast, self._served, source, self._propagate)

    def adopt_template(self, hint: list[bytes]) -> None:
        """Creates the template that the source announces, and passes the message on."""
        templates.adopt(hint[-1])
        self._propagate(0, hint)

    def _source_like(self, client: Client, db: Database) -> Client:
        source, index = self._source, db.index
        source.now_ms = client.now_ms
        source.db = self.databases[index]
        source.db.limits = self._live[index].limits
        return source

    def _resolve(self, client: Client, argv: list[bytes]) -> Command | None:
        """Looks up a command that the fast table does not cover; None if there is nothing left to run."""
        name = argv[0].upper()
        if name in _NOTHING:
            return None
        if name == b"SELECT" and len(argv) == 2:
            index = parse_integer(argv[1])
            if index is None or not 0 <= index < len(self.databases):
                shown = argv[1].decode("ascii", "replace")
                raise StagingError(f"there is no database {shown} here (cluster-databases)")
            client.db = client.databases[index]
            return None
        command = self._table.resolve(argv, declared=True)
        if command is None or not command.arity_fits(len(argv)):
            shown = b" ".join(argv)[:64].decode("utf-8", "backslashreplace")
            raise StagingError(f"unknown command or wrong number of arguments: {shown}")
        return command

    def _slot_of(self, db: Database, command: Command, argv: list[bytes]) -> int:
        slots = set(slots_of(db, command, argv))
        if not slots:
            raise StagingError(f"a command without keys: {command.name.decode()}")
        if len(slots) > 1:
            raise StagingError(f"keys of several slots in {command.name.decode()}")
        return slots.pop()

    def _run(self, client: Client, command: Command, argv: list[bytes], slot: int) -> None:
        changes = self._changes
        if command.run is None:
            raise StagingError(f"a command that changes no keys by itself: {command.name.decode()}")
        client.slot = slot
        try:
            reply = command.run(client, argv)
        except CommandError as refused:
            changes.clear()
            raise StagingError(refused.text.decode("utf-8", "backslashreplace")) from None
        if type(reply) is not bytes or reply[:1] == b"-":
            changes.clear()
            raise StagingError(f"{command.name.decode()} returned {reply!r}")
        if (uses := client.db.uses).observed:
            for _, _, key, index in changes.log:
                self.databases[index].set_lru(key, slot, uses.made(client.now_ms))
        if changes.log:
            propagated = changes.rewritten if changes.rewritten is not None else [(client.db.index, argv)]
            for db_index, args in propagated:
                self._propagate(db_index, args)
        changes.clear()

    def publish(self) -> int:
        """Moves the keys to the live databases, where these slots must be empty; returns their number."""
        count = self.count
        for live, staged in zip(self._live, self.databases, strict=True):
            if staged.count:
                live.absorb(staged)
        return count
