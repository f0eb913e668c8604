"""The progress of a change, derived from the cluster's state, so it also works for another ctl's change."""

from dataclasses import dataclass

from ctl.changes.plan.change import Change
from ctl.snapshot import ClusterSnapshot, owners
from gossip.slots import SlotSet


@dataclass(frozen=True, slots=True)
class ChangeProgress:
    """An unfinished change: a ctl is `working` on it, or it was stopped. `slots_done` of its `slots` have
    moved. During a rollback, `slots` are those that had moved, and `slots_done` have moved back. `left_s` is
    estimated from the pace since the change was first seen.
    """

    journal: str
    change: Change
    working: bool
    rolling_back: bool
    slots: int
    slots_done: int
    left_s: float | None


class ProgressTracker:
    """Remembers when each change was first seen, and how far it had got by then."""

    def __init__(self) -> None:
        self._first: dict[str, tuple[float, int]] = {}

    def of(
        self, name: str, change: Change, snapshot: ClusterSnapshot, at_s: float, *, working: bool, back: bool
    ) -> ChangeProgress:
        """Computes the progress of a change.

        `name` is that of its journal; `back` is set during a rollback.
        """
        total, moved = change.slot_count, slots_at_target(change, snapshot)
        since_s, had = self._first.setdefault(f"{name} {back}", (at_s, moved))
        if back:
            total, had, moved = had, 0, had - moved
        left_s = (at_s - since_s) * (total - moved) / (moved - had) if working and moved > had else None
        return ChangeProgress(name, change, working, back, total, moved, left_s)


def slots_at_target(change: Change, snapshot: ClusterSnapshot) -> int:
    """How many of the slots that `change` moves are already on their targets."""
    owned = owners(snapshot)
    return sum(len(move.slots & owned.get(move.target, SlotSet())) for move in change.moves)
