"""Checks the replies that clients get, and knows nothing of the cores.

A reply shows a slot's value, which is a set of writes. It must include every write that was confirmed, or
shown to a reader, before its command ran. A lost write thus fails the slot's next reply.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import NamedTuple

from gossip.testing.checkers import InvariantError


class Operation(NamedTuple):
    """A command that has run. `known` has the writes that any client knew of by then."""

    node: int
    slot: int
    value: int
    is_write: bool
    known: int
    ran_ms: int


class Ledger:
    """A shard without a record is a cache, and its replies promise nothing."""

    def __init__(self) -> None:
        self.expects_records = True
        self.written_ms: dict[int, int] = {}  # by slot: when the last confirmed write ran
        self.read_ms: dict[int, int] = {}
        self._confirmed: Counter[int] = Counter()
        self._shown: Counter[int] = Counter()
        self._writes: Counter[int] = Counter()

    def run(self, node: int, slot: int, value: int, now_ms: int, *, is_write: bool) -> Operation:
        if is_write:
            value |= 1 << self._writes[slot]
            self._writes[slot] += 1
        return Operation(node, slot, value, is_write, self._confirmed[slot] | self._shown[slot], now_ms)

    def reply(self, operation: Operation, *, is_recorded: bool) -> None:
        """Raises InvariantError."""
        node, slot, value, is_write, known, ran_ms = operation
        if missing := known & ~value & self._confirmed[slot]:
            what = "confirms a write" if is_write else "answers a read"
            raise InvariantError(
                f"{node} {what} without {missing.bit_count()} confirmed writes of slot {slot}"
            )
        if missing := known & ~value & self._shown[slot]:
            raise InvariantError(f"{node} lacks {missing.bit_count()} writes of slot {slot} that were read")
        (self.written_ms if is_write else self.read_ms)[slot] = ran_ms
        if is_recorded and self.expects_records:
            (self._confirmed if is_write else self._shown)[slot] |= value

    def give_up_records(self) -> None:
        """The operator ends the records, and with them their guarantees."""
        self.expects_records = False
        self._shown.clear()
        self._confirmed.clear()

    def disk_lost(self, before: Mapping[int, int], after: Mapping[int, int]) -> None:
        """Unconfirmed data that was read may have had only this copy. Confirmed writes get no such excuse."""
        for slot, value in before.items():
            self._shown[slot] &= ~value | after.get(slot, 0)
