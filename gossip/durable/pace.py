"""Whether a replica is *slow*: never late, but so far behind the others that it holds up every write.

The leader samples it in *rounds*: from one of its looks until the replica has acknowledged what was written
by then. Only the time after the other replicas have done so counts against it. So equal disks, a stall of the
leader or a network that is slow for all make nobody slow.

Looks are coarse, but a bad round proves a lag of `SLOW_MS`, so a replica with less is never slow. It takes a
lasting majority of bad rounds to become slow, and a long run without any to recover. So none flaps.
"""

SLOW_MS = 200
SLOW_FACTOR = 2
"""The lag must also be this many times what the others took. Equal disks are out of step by one fsync."""
BAD_ROUNDS = 8
GOOD_ROUNDS = 30
IDLE_MS = 30_000
IDLE_MS_MAX = 960_000
"""Without enough writes to judge it by, a slow replica gets another chance, each time after twice as long."""


class Pace:
    """The verdict on one process."""

    def __init__(self) -> None:
        self._bad_lead = self._good_run = 0
        self._slow_until_ms = self._idle_ms = 0

    def is_slow(self, now_ms: int) -> bool:
        return now_ms < self._slow_until_ms

    def add_round(self, now_ms: int, *, others_ms: int, lag_ms: int) -> None:
        """The other replicas took `others_ms`, and this one `lag_ms` more."""
        is_bad = lag_ms >= max(SLOW_MS, SLOW_FACTOR * others_ms)
        self._bad_lead = self._bad_lead + 1 if is_bad else max(self._bad_lead - 1, 0)
        self._good_run = 0 if is_bad else self._good_run + 1
        if self._bad_lead >= BAD_ROUNDS and not self.is_slow(now_ms):
            self._idle_ms = min(max(2 * self._idle_ms, IDLE_MS), IDLE_MS_MAX)
        if self._bad_lead >= BAD_ROUNDS or (is_bad and self.is_slow(now_ms)):
            self._bad_lead, self._slow_until_ms = 0, now_ms + self._idle_ms
        elif self._good_run >= GOOD_ROUNDS:
            self._slow_until_ms = 0
