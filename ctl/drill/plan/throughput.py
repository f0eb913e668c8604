"""A shard's write rate and latency during a drill, in time steps for a chart."""

from collections.abc import Iterable
from dataclasses import dataclass

from ctl.drill.plan.history import Write, WriteOutcome

STEPS_MAX = 250
STEP_LENGTHS_MS = (100, 200, 500, 1000, 2000, 5000, 10_000, 30_000, 60_000)


@dataclass(frozen=True, slots=True)
class Throughput:
    """One shard as seen by one group of clients. The first step starts `begin_ms` after the fault.

    `acked` counts the writes acknowledged in each step, and `slowest_ms` is the slowest one's latency.
    `half_ms` and `most_ms` are the median and p99 latency of all writes.
    """

    shard: str
    clients: str
    begin_ms: float
    step_ms: int
    acked: tuple[int, ...]
    slowest_ms: tuple[float, ...]
    half_ms: float
    most_ms: float

    @property
    def per_s(self) -> tuple[float, ...]:
        return tuple(count * 1000 / self.step_ms for count in self.acked)


def pace(shard: str, clients: str, writes: Iterable[Write], begin_ms: float, end_ms: float) -> Throughput:
    """The pace of one group's writes to a shard, from `begin_ms` to `end_ms` after the fault."""
    lasts_ms = end_ms - begin_ms
    step_ms = next((each for each in STEP_LENGTHS_MS if lasts_ms / each <= STEPS_MAX), STEP_LENGTHS_MS[-1])
    steps = max(1, int(lasts_ms // step_ms))  # a partial last step would look like a slowdown
    acked, slowest = [0] * steps, [0.0] * steps
    took: list[float] = []
    for write in writes:
        if write.outcome is WriteOutcome.OK:
            took_ms = write.done_ms - write.sent_ms
            took.append(took_ms)
            at = int((write.done_ms - begin_ms) // step_ms)
            if 0 <= at < steps:
                acked[at] += 1
                slowest[at] = max(slowest[at], took_ms)
    took.sort()
    half, most = (took[int(len(took) * share)] if took else 0.0 for share in (0.5, 0.99))
    return Throughput(
        shard=shard,
        clients=clients,
        begin_ms=begin_ms,
        step_ms=step_ms,
        acked=tuple(acked),
        slowest_ms=tuple(slowest),
        half_ms=half,
        most_ms=most,
    )
