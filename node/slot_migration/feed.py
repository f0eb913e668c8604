"""Changes to slots that move, picked out of all that replicas are told.

We are among the sinks of server/propagation.py only while a migration runs. A command is for the slot of
its first key (all its keys are in one). The bounds of transactions are left out: what the target gets becomes
visible at once, and a hand-over never comes between two commands of one transaction, which run in one turn.
"""

from __future__ import annotations

from collections.abc import Callable

from gossip.slots import SlotSet, key_slot
from node.compiled.slot_runs import by_taker
from node.keyspace.older import encoded_for_older, known_to_older
from node.rdb.primitives import FieldExpiry
from node.registry.registry import Table
from node.slot_migration.snapshot import encode, select

Take = Callable[[bytes], None]
Sink = Callable[[int, list[bytes]], None]


class Taker:
    """Who gets changes, whether it is an older server, and in which database the last of them was."""

    __slots__ = ("is_older", "selected", "take")

    def __init__(self, take: Take, is_older: bool) -> None:
        self.take = take
        self.is_older = is_older
        self.selected = 0

    def select(self, db_index: int) -> None:
        if db_index != self.selected:
            self.selected = db_index
            self.take(select(db_index))


class Feed:
    """`sinks` are those of server/propagation.py; `table` gives the commands."""

    def __init__(self, sinks: list[Sink], table: Callable[[], Table]) -> None:
        self._sinks = sinks
        self._takers: dict[int, Taker] = {}
        self._table = table

    def begin(self, slots: SlotSet, take: Take, reader: FieldExpiry) -> None:
        """From now on changes to these slots go to `take`, encoded, as `reader` knows them. What went before
        ends in database 0.
        """
        taker = Taker(take, reader is not FieldExpiry.REDIS)
        for slot in slots:
            self._takers[slot] = taker
        if self.tell not in self._sinks:
            self._sinks.append(self.tell)

    def end(self, slots: SlotSet) -> None:
        for slot in slots:
            self._takers.pop(slot, None)
        if not self._takers and self.tell in self._sinks:
            self._sinks.remove(self.tell)

    def tell_encoded(self, db_index: int, data: bytes) -> None:
        """`tell` for commands in a row, as the compiled data plane has them."""
        for taker, told in by_taker(data, self._table().fast_all, self._takers):
            if taker is None:
                self.tell(db_index, told)
            else:
                taker.select(db_index)
                taker.take(encoded_for_older(told) if taker.is_older else told)

    def tell(self, db_index: int, words: list[bytes]) -> None:
        table = self._table()
        if words[0] in table.fast_all and len(words) > 1:
            slot = key_slot(words[1])
        else:
            command = table.lookup(words[0])
            if command is not None and command.subcommands is not None and len(words) > 1:
                command = command.subcommands.get(words[1].upper())
            if command is None or not command.has_keys:
                return
            try:
                keys = command.keys_of(words)
            except ValueError:
                return
            if not keys:
                return
            slot = key_slot(words[keys[0][0]])
        taker = self._takers.get(slot)
        if taker is None:
            return
        known = known_to_older(words) if taker.is_older else words
        if known is None:
            return
        taker.select(db_index)
        taker.take(encode(tuple(known)))
