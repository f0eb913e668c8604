"""The progress that a change reports while it moves slots."""

from collections.abc import Callable
from dataclasses import dataclass

from ctl.core.plan.steps import Event


@dataclass(frozen=True, slots=True)
class MoveProgress:
    """The progress of slot moves. Totals are estimates, None where they are not known."""

    slots_done: int
    slots_total: int
    keys_done: int
    keys_total: int | None
    bytes_done: int
    bytes_total: int | None
    elapsed_s: float
    longest_pause_ms: float | None

    @property
    def left_s(self) -> float | None:
        """The time left at the current pace, by keys if there are any, else by slots; None at the start."""
        done, total = self.slots_done, self.slots_total
        if self.keys_total:
            done, total = min(self.keys_done, self.keys_total), self.keys_total
        return self.elapsed_s * (total - done) / done if done * 100 > total else None


type ChangeEvent = Event | MoveProgress
type OnChangeEvent = Callable[[ChangeEvent], None]
