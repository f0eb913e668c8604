"""How long clients could not write to a shard: the gap between two of its acknowledged writes.

A shard's writers send one write at a time, so in a healthy cluster the longest gap is a round trip plus the
writer's pause. `usual_ms`, the longest gap before the fault, shows how much is due to a slow machine. The
outage is the longest gap that ends after the fault.
"""

from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise

from ctl.drill.plan.history import Write, WriteOutcome


@dataclass(frozen=True, slots=True)
class Outage:
    """One shard's outage, as seen by one group of clients. Times are milliseconds after the fault.

    `longest_ms` spans `begin_ms` to `end_ms`. `over` is False if the writer stopped without another success.
    `expected` is False if the group cannot be served by design: its clients are on a minority side.

    `resumed_ms` is the time of the first acknowledged write after the first failure, and `resumed_by` is the
    node that acknowledged it. It is None if no write failed, or none succeeded afterwards. The longest gap
    may come later.
    """

    shard: str
    clients: str
    longest_ms: float
    begin_ms: float
    end_ms: float
    over: bool
    usual_ms: float
    attempts: int
    acked: int
    expected: bool = True
    resumed_ms: float | None = None
    resumed_by: str = ""


def outage(
    shard: str, clients: str, writes: Sequence[Write], fault_ms: float, end_ms: float, *, expected: bool
) -> Outage:
    """Measures a shard's outage for one group of clients.

    `writes` are that group's writes to the shard; `end_ms` is when its writer stopped. Raises ValueError
    if no write was acknowledged before the fault.
    """
    done = sorted(write.done_ms for write in writes if write.outcome is WriteOutcome.OK)
    first = bisect_left(done, fault_ms)
    if not first:
        raise ValueError(f"no write to {shard} before the fault")
    before, after = done[:first], done[first - 1 :]
    over = all(write.done_ms <= after[-1] for write in writes if write.outcome is not WriteOutcome.OK)
    edges = after if over and len(after) > 1 else [*after, end_ms]
    resumed = _resumed(writes, fault_ms)
    gaps = [(late - early, early, late) for early, late in pairwise(edges)]
    longest, begin, end = max(gaps)
    return Outage(
        shard,
        clients,
        longest_ms=longest,
        begin_ms=begin - fault_ms,
        end_ms=end - fault_ms,
        over=over or end < edges[-1],
        usual_ms=max((late - early for early, late in pairwise(before)), default=0.0),
        attempts=len(writes),
        acked=len(done),
        expected=expected,
        resumed_ms=resumed.done_ms - fault_ms if resumed else None,
        resumed_by=resumed.node if resumed else "",
    )


def longest_gap_ms(acked_ms: Sequence[float], begin_ms: float, end_ms: float) -> float:
    """The longest part of a period without a write. `acked_ms` are the sorted times of a shard's writes."""
    within = acked_ms[bisect_left(acked_ms, begin_ms) : bisect_left(acked_ms, end_ms)]
    return max(late - early for early, late in pairwise([begin_ms, *within, max(begin_ms, end_ms)]))


def _resumed(writes: Sequence[Write], fault_ms: float) -> Write | None:
    later = sorted((write for write in writes if write.done_ms >= fault_ms), key=lambda write: write.done_ms)
    failed = next((at for at, write in enumerate(later) if write.outcome is not WriteOutcome.OK), len(later))
    return next((write for write in later[failed:] if write.outcome is WriteOutcome.OK), None)
