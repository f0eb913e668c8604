"""Dates the archiver's rounds, although its clock may jump.

Times in the log only increase, so one checkpoint dated in the future would misdate all others until then.
Rounds are therefore timed by the monotonic clock, and dated by adding an offset. While the wall clock has
another offset than before, they are held back. If it returns, nothing has happened. After `SETTLE_MS` the new
offset counts, unless the nodes' clocks side with the old one. Either way no round is lost.

At the start there is no old offset. Rounds are then held only if the nodes' clocks are far from this one.
Until the two have once agreed, nothing says which is right. Such rounds get a `within_ms` above `GAP_MS`,
which makes their times ambiguous.
"""

from typing import NamedTuple

from ctl.backup.plan.archive.index import GAP_MS
from ctl.backup.plan.archive.records import ShardState
from ctl.core.plan.clocks import TOLERANCE_MS

SETTLE_MS = 30_000
START_SKEW_MS = 60_000


class Round(NamedTuple):
    shards: tuple[ShardState, ...]
    time_ms: int
    within_ms: int


class RoundClock:
    """An offset is a Unix time minus the monotonic time. `skew_ms` is the wall clock's suspected error."""

    def __init__(self) -> None:
        self.skew_ms = 0
        self._offset_ms: int | None = None
        self._jumped_ms: int | None = None
        self._held: list[Round] = []
        self._nodes_ms = 0
        self._has_agreed = False

    def add(self, new: Round, own_offset_ms: int, nodes_offset_ms: int | None) -> list[Round]:
        """Takes a round with its monotonic time, and returns those that have a Unix time now."""
        self._held.append(new)
        old_ms = self._offset_ms
        self._nodes_ms = nodes_ms = own_offset_ms if nodes_offset_ms is None else nodes_offset_ms
        self.skew_ms = own_offset_ms - (nodes_ms if old_ms is None else old_ms)
        if abs(self.skew_ms) > (START_SKEW_MS if old_ms is None else GAP_MS):
            self._jumped_ms = new.time_ms if self._jumped_ms is None else self._jumped_ms
            if new.time_ms - self._jumped_ms < SETTLE_MS:
                return []
            if old_ms is not None and abs(nodes_ms - old_ms) < abs(nodes_ms - own_offset_ms):
                return self.release()
        self._offset_ms, self._jumped_ms, self.skew_ms = own_offset_ms, None, 0
        return self.release()

    def release(self, fallback_offset_ms: int = 0) -> list[Round]:
        """Dates the held rounds by the trusted offset, or by the fallback if there is none yet."""
        offset_ms = fallback_offset_ms if self._offset_ms is None else self._offset_ms
        held, self._held = self._held, []
        self._has_agreed |= abs(offset_ms - self._nodes_ms) <= TOLERANCE_MS
        doubt_ms = 0 if self._has_agreed else GAP_MS
        return [Round(each.shards, each.time_ms + offset_ms, each.within_ms + doubt_ms) for each in held]
