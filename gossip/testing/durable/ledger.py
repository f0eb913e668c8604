"""Checks the replies that clients get, and knows nothing of the cores.

A reply shows a slot's value, which is a set of writes. It must include every write that was confirmed, or
shown to a reader, before its command ran. A lost write thus fails the slot's next reply.

A transaction is one write in each of its slots. All count as confirmed once it is acknowledged, or a reply
has shown one of them.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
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
        self._unseen: list[Mapping[int, int]] = []  # transactions, each with its bit by slot
        self._committed: Counter[int] = Counter()
        self._aborted: Counter[int] = Counter()

    def _next_bit(self, slot: int) -> int:
        self._writes[slot] += 1
        return 1 << self._writes[slot] - 1

    def begin(self, slots: Iterable[int], *, is_recorded: bool) -> dict[int, int]:
        """Returns a new transaction's bit for each slot. `is_recorded`: all its shards have a record."""
        bits = {slot: self._next_bit(slot) for slot in slots}
        if is_recorded and self.expects_records:
            self._unseen.append(bits)
        return bits

    def commit(self, bits: Mapping[int, int]) -> None:
        """The client is told that all has run, or a reply shows a part."""
        if bits in self._unseen:
            self._unseen.remove(bits)
            for slot, bit in bits.items():
                self._confirmed[slot] |= bit
                self._committed[slot] |= bit

    def abort(self, bits: Mapping[int, int]) -> None:
        """The client is told that nothing has run."""
        for slot, bit in bits.items():
            self._aborted[slot] |= bit

    def is_committed(self, slot: int, bit: int) -> bool:
        return bool(self._committed[slot] & bit)

    def _see_transactions(self, slot: int, value: int) -> None:
        if value & self._aborted[slot]:
            raise InvariantError(f"slot {slot} has a write of an aborted transaction")
        for bits in [each for each in self._unseen if value & each.get(slot, 0)]:
            self.commit(bits)

    def check_whole(self, values: Mapping[int, int]) -> None:
        """Takes the slots' values once no part is left. Raises InvariantError."""
        for slot, value in values.items():
            self._see_transactions(slot, value)
        for slot, value in values.items():
            if self._committed[slot] & ~value:
                raise InvariantError(f"slot {slot} is left without its part of a transaction")

    def run(self, node: int, slot: int, value: int, now_ms: int, *, is_write: bool) -> Operation:
        if is_write:
            value |= self._next_bit(slot)
        return Operation(node, slot, value, is_write, self._confirmed[slot] | self._shown[slot], now_ms)

    def reply(self, operation: Operation, *, is_recorded: bool) -> None:
        """Raises InvariantError."""
        node, slot, value, is_write, known, ran_ms = operation
        if known & ~value & self._committed[slot]:
            raise InvariantError(f"{node} shows slot {slot} without its part of a transaction")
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
            self._see_transactions(slot, value)

    def give_up_records(self) -> None:
        """The operator ends the records, and with them their guarantees."""
        self.expects_records = False
        self._shown.clear()
        self._confirmed.clear()
        self._committed.clear()
        self._unseen.clear()

    def disk_lost(self, before: Mapping[int, int], after: Mapping[int, int]) -> None:
        """Unconfirmed data that was read may have had only this copy. Confirmed writes get no such excuse."""
        for slot, value in before.items():
            self._shown[slot] &= ~value | after.get(slot, 0)
