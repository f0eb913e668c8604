"""Filters the changes to migrating slots out of everything that is propagated to replicas.

The feed is a sink of node.dispatch.propagation only while a migration runs. A command belongs to the slot of
its first key (all its keys share one slot), or else to that of its unsharded database: see `slots_of`. MULTI
and EXEC are left out: an import becomes visible all at once, and a hand-over never splits a transaction,
whose commands run in one turn.

A Redis target skips a command that it lacks, such as a module's, and takes the slots all the same. So its
commands are known here, and any other command ends the migration.
"""

from collections.abc import Callable
from typing import NamedTuple

from hiredis import pack_command

from gossip.slots import SLOT_COUNT, SlotSet
from node.base.free_memory import can_allocate
from node.dataset.changes import SinkFunction
from node.dataset.database import Database
from node.dataset.downgrade import encoded_for_older, known_to_older
from node.dispatch.propagation import Sink
from node.formats.rdb.primitives import RdbDialect
from node.registry.command import Command
from node.registry.registry import CommandTable
from node.registry.spec import Route
from node.slot_migration.runs import by_receiver

Take = Callable[[bytes], None]

_AT_ONE_NODE = (Route.HERE, Route.AT_ONCE, Route.ANYWHERE)
_UNCHECKED_BYTES = 2 << 20
_SENT_COPIES = 3  # of a change, while it is encoded and spooled

# Twice as fast as node.resp.encode.command. (Its type stub declares only one argument.)
encode: Callable[[tuple[bytes, ...]], bytes] = pack_command  # type: ignore[assignment]


def select(db_index: int) -> bytes:
    """An encoded SELECT command."""
    return encode((b"SELECT", b"%d" % db_index))


def slots_of(db: Database, command: Command | None, argv: list[bytes]) -> list[int]:
    """The slots of a propagated command's keys. A module's command may change an unsharded database without
    naming any. Built-in writes without keys, such as FLUSHDB, have other routes, and belong to no slot.
    """
    if command is None:
        return []
    try:
        keys = command.keys_of(argv) if command.has_keys else []
    except ValueError:
        keys = []
    if not keys and db.is_unsharded and command.is_write and command.route in _AT_ONE_NODE:
        return [db.only_slot]
    return [db.key_slot(argv[at]) for at, _ in keys]


class SupportedCommands(NamedTuple):
    """The commands that a receiver has, in upper case. `on_other` gets the name of one that it lacks."""

    names: frozenset[bytes]
    on_other: Callable[[bytes], None]


class FeedReceiver:
    """A receiver of changes, with whether it is an older server and which database it has selected."""

    __slots__ = ("is_older", "known", "selected", "take")

    def __init__(self, take: Take, is_older: bool, known: SupportedCommands | None) -> None:
        self.take = take
        self.known = known
        self.is_older = is_older
        self.selected = 0

    def select(self, db_index: int) -> None:
        if db_index != self.selected:
            self.selected = db_index
            self.take(select(db_index))


class ChangeFeed:
    """Passes the changes to migrating slots to their exports.

    `sinks` is the list from node.dispatch.propagation; `table` returns the command table. The
    `on_loss` callbacks run when changes, of any slots, are lost for lack of memory.
    """

    def __init__(
        self, sinks: list[Sink | SinkFunction], table: Callable[[], CommandTable], databases: list[Database]
    ) -> None:
        self._databases = databases
        self._sinks = sinks
        self._receivers: list[FeedReceiver | None] = [None] * SLOT_COUNT  # now, so a move evicts nothing
        self._slots = SlotSet()  # that have a receiver
        self._table = table
        self.on_loss: list[Callable[[], None]] = []
        self._unchecked: dict[bytes, Command] = {}  # the single-key commands that all receivers have

    def begin(
        self, slots: SlotSet, take: Take, dialect: RdbDialect, known: SupportedCommands | None = None
    ) -> None:
        """Starts sending changes to these slots to `take`, encoded in a form that `dialect` knows. The
        receiver must have database 0 selected.
        """
        receiver = FeedReceiver(take, dialect is not RdbDialect.REDIS, known)
        for slot in slots:
            self._receivers[slot] = receiver
        self._slots |= slots
        if self.take not in self._sinks:
            self._sinks.append(self.take)
            self._unchecked = dict(self._table().of_one_key)
        if known is not None:
            self._unchecked = {name: c for name, c in self._unchecked.items() if name.upper() in known.names}

    def end(self, slots: SlotSet) -> None:
        for slot in slots:
            self._receivers[slot] = None
        self._slots -= slots

    def rest(self) -> None:
        """Stops being a sink if no migration runs. Call it outside any command: the sink after this one would
        miss a command that is being propagated.
        """
        if not self._slots and self.take in self._sinks:
            self._sinks.remove(self.take)

    def take(self, db_index: int, data: bytes) -> None:
        """The sink."""
        if not data:
            self._report_loss()
        for receiver, taken in by_receiver(
            data, self._unchecked, self._receivers, self._databases[db_index].only_slot
        ):
            if receiver is None:
                self._take_one(db_index, taken)
            elif len(taken) < _UNCHECKED_BYTES or self._check_memory(len(taken)):
                receiver.select(db_index)
                receiver.take(encoded_for_older(taken) if receiver.is_older else taken)

    def _check_memory(self, size_bytes: int) -> bool:
        """Whether a long change can be sent."""
        if not (has_memory := can_allocate(_SENT_COPIES * size_bytes)):
            self._report_loss()
        return has_memory

    def _report_loss(self) -> None:
        for callback in self.on_loss:
            callback()

    def _take_one(self, db_index: int, args: list[bytes]) -> None:
        slots = slots_of(self._databases[db_index], self._table().resolve(args, declared=True), args)
        receiver = self._receivers[slots[0]] if slots else None
        if receiver is None:
            return
        if (size_bytes := sum(map(len, args))) >= _UNCHECKED_BYTES and not self._check_memory(size_bytes):
            return
        sent = known_to_older(args) if receiver.is_older else args
        if sent is None:
            return
        if receiver.known is not None and sent[0].upper() not in receiver.known.names:
            receiver.known.on_other(sent[0].upper())
            return
        receiver.select(db_index)
        receiver.take(encode(tuple(sent)))
