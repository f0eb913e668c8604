"""What each slot costs: commands, their time, and the bytes of requests and replies.

Counted by `node.dispatch.observers`, only while cluster-slot-stats-enabled includes cpu or net.

Source: https://valkey.io/commands/cluster-slot-stats/; `operations` is our own.
"""

from array import array
from collections.abc import Callable

from gossip.slots import SLOT_COUNT

COUNTED = {
    "cpu-usec": {"cpu"},
    "network-bytes-in": {"net"},
    "network-bytes-out": {"net"},
    "operations": {"cpu", "net"},
}
"""The metrics, each with the values of cluster-slot-stats-enabled that turn it on."""


class SlotCounters:
    """Counts the costs of each slot.

    `totals` has an array per metric, indexed by slot; it is None while counting is off.
    """

    def __init__(self) -> None:
        self.on_change: list[Callable[[], None]] = []
        self.totals: dict[str, array[int]] | None = None

    def enable(self, wanted: frozenset[str]) -> None:
        """Applies cluster-slot-stats-enabled. A metric that was off starts from 0."""
        old = self.totals or {}
        names = [name for name, values in COUNTED.items() if values & wanted]
        self._count_in({name: old.get(name) or _zeros() for name in names})

    def reset(self) -> None:
        """CONFIG RESETSTAT."""
        self._count_in({name: _zeros() for name in self.totals or ()})

    def _count_in(self, totals: dict[str, array[int]]) -> None:
        self.totals = totals or None
        for changed in self.on_change:
            changed()

    def forget(self, served: Callable[[int], bool]) -> None:
        """Zeroes the counters of slots that have moved away, so that they start afresh if they return."""
        for counts in (self.totals or {}).values():
            for slot, count in enumerate(counts):
                if count and not served(slot):
                    counts[slot] = 0


def _zeros() -> array[int]:
    return array("Q", bytes(8 * SLOT_COUNT))
