"""A node's metrics, computed from two samples: rates, command latency, memory, hits and evictions.

LATENCY HISTOGRAM counts calls since the node started, in power-of-two buckets of microseconds. The difference
of two samples gives the calls between them. Percentiles are estimated from buckets and may be off by a third.
"""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass

from ctl.inspection import Value
from ctl.snapshot import Member
from ctl.watch.plan.events import Sample, ops_per_s

OWN_QUESTIONS = (
    "acl|", "cluster|", "command", "config|", "dbsize", "function|", "hello", "hotkeys|", "info", "latency|",
    "memory|", "object|", "ping", "psync", "replconf", "scan", "slowlog|", "time",
    "client|id", "client|list", "client|setname", "pubsub|",
)  # fmt: skip
"""Commands sent by tools (including ctl) and by replication. They say nothing about the clients' load."""


@dataclass(frozen=True, slots=True)
class NodeMetrics:
    """A field is None if the node does not report it, or had no calls or no reads to compute it from.
    `ops_per_s` excludes the commands of tools if the node counts commands by name.
    """

    ops_per_s: float | None = None
    p50_us: float | None = None
    p99_us: float | None = None
    memory_bytes: int | None = None
    memory_max_bytes: int | None = None
    hit_percent: float | None = None
    evicted_per_s: float | None = None
    compression_saved_bytes: int | None = None


def parse_times(reply: Value) -> dict[int, int] | None:
    """Parses LATENCY HISTOGRAM into call counts by bucket limit in microseconds. None for any other reply,
    and for an empty one, which means that the node does not track latency (latency-tracking no).
    """
    if not isinstance(reply, list) or not reply:
        return None
    calls: Counter[int] = Counter()
    for name, details in zip(reply[::2], reply[1::2], strict=False):
        match name, details:
            case bytes(), [b"calls", int(), b"histogram_usec", list(buckets)]:
                if not name.decode(errors="replace").lower().startswith(OWN_QUESTIONS):
                    _add(calls, buckets)
    return dict(calls)


def _add(calls: Counter[int], buckets: list[Value]) -> None:
    """The reply's counts are cumulative: each bucket includes all earlier ones."""
    before = 0
    for upper, total in zip(buckets[::2], buckets[1::2], strict=False):
        if isinstance(upper, int) and isinstance(total, int):
            calls[upper] += total - before
            before = total


def percentile(calls: Mapping[int, int], share: float) -> float | None:
    """Estimates a latency percentile in microseconds; None if there are no calls. A bucket starts at half its
    upper limit.
    """
    wanted = sum(calls.values()) * share
    for upper in sorted(calls):
        if calls[upper] and calls[upper] >= wanted:
            return upper / 2 * (1 + wanted / calls[upper])
        wanted -= calls[upper]
    return None


def figures(before: Sample | None, now: Sample, member: Member) -> NodeMetrics:
    """The figures for `member` between the two samples."""
    if member.view is None or not member.view.info or now.silent:
        return NodeMetrics()
    memory = info_number(member, "used_memory")
    limit = info_number(member, "maxmemory") or None
    saved = info_number(member, "compression_saved_bytes") or None
    rate = ops_per_s(before, now, member)
    earlier = before.snapshot.member(member.node_id) if before else None
    if before is None or earlier is None or rate is None:
        return NodeMetrics(memory_bytes=memory, memory_max_bytes=limit, compression_saved_bytes=saved)
    hits, misses, evicted = (
        max(0, (info_number(member, name) or 0) - (info_number(earlier, name) or 0))
        for name in ("keyspace_hits", "keyspace_misses", "evicted_keys")
    )
    elapsed_s = now.clock_s - before.clock_s
    counted = _between(before.times.get(member.node_id), now.times.get(member.node_id))
    calls = counted or {}
    return NodeMetrics(
        ops_per_s=rate if counted is None else sum(counted.values()) / elapsed_s,
        p50_us=percentile(calls, 0.5),
        p99_us=percentile(calls, 0.99),
        memory_bytes=memory,
        memory_max_bytes=limit,
        compression_saved_bytes=saved,
        hit_percent=100 * hits / (hits + misses) if hits + misses else None,
        evicted_per_s=evicted / elapsed_s,
    )


def _between(before: Mapping[int, int] | None, now: Mapping[int, int] | None) -> dict[int, int] | None:
    """The calls between two samples; None if either is unknown or the counters were reset."""
    if before is None or now is None:
        return None
    calls = {upper: total - before.get(upper, 0) for upper, total in now.items()}
    return calls if all(number >= 0 for number in calls.values()) else None


def info_number(member: Member, field: str) -> int | None:
    text = member.view.info.get(field, "") if member.view else ""
    return int(text) if text.isdecimal() else None
