"""The results of a drill, judged against limits: the data behind the report, the JSON and the exit status."""

from collections.abc import Sequence
from dataclasses import dataclass, field

from ctl.drill.plan.drill import DrillSummary
from ctl.drill.plan.history import HistoryFindings
from ctl.drill.plan.outage import Outage
from ctl.drill.plan.throughput import Throughput
from ctl.drill.plan.timeline import Milestone, TimelineEvent


@dataclass(frozen=True, slots=True)
class DrillLimits:
    """The most that is allowed; None means no limit."""

    unavailable_ms: float | None = None
    lost: int | None = None
    errors: int | None = None


@dataclass(frozen=True, slots=True)
class ClientErrors:
    """One kind of error that clients saw; times are relative to the fault."""

    kind: str
    count: int
    first_ms: float
    last_ms: float
    example: str


@dataclass(frozen=True, slots=True)
class LimitCheck:
    """One limit: what was allowed, what was found."""

    what: str
    allowed: str
    found: str
    passed: bool


@dataclass(frozen=True, slots=True)
class Replacement:
    """A node that was destroyed at `at_ms`, and the `role` that it had then.

    `redundancy_ms` is the time from then until full redundancy; None if that was not reached.
    `unavailable_ms` is the longest time without a write to any one shard, until the next node was destroyed.
    """

    node: str
    role: str
    at_ms: float
    redundancy_ms: float | None
    unavailable_ms: float
    replaced_by: tuple[str, ...]


@dataclass(frozen=True)
class DrillReport:
    """The results of a drill.

    `recovered_ms` is when, after the healing, all nodes agreed and every replica was replicating again;
    None if that did not happen in time. `interrupted` means that Ctrl-C healed the fault early. The report is
    not `complete` if the drill's records stop before its end.
    """

    drill: DrillSummary
    began_at_s: float
    servers: tuple[str, ...]
    node_timeout_ms: int
    client_timeout_ms: int
    writers: int
    marks: tuple[TimelineEvent, ...]
    milestones: tuple[Milestone, ...]
    outages: tuple[Outage, ...]
    findings: HistoryFindings
    errors: tuple[ClientErrors, ...]
    recovered_ms: float | None
    interrupted: bool
    notes: tuple[str, ...]
    verdict: tuple[LimitCheck, ...] = field(default=())
    paces: tuple[Throughput, ...] = ()
    settings: tuple[tuple[str, str], ...] = ()
    complete: bool = True
    replacements: tuple[Replacement, ...] = ()

    @property
    def passed(self) -> bool:
        return all(each.passed for each in self.verdict)


def judge(
    limits: DrillLimits,
    outages: Sequence[Outage],
    findings: HistoryFindings,
    errors: Sequence[ClientErrors],
    *,
    recovered: bool,
    complete: bool = True,
) -> tuple[LimitCheck, ...]:
    """The unconditional checks come first: the cluster has recovered, and no value is corrupt."""
    wrong = len(findings.phantoms) + len(findings.replayed)
    healthy = "yes" if recovered else "no" if complete else "unknown"
    verdict = [] if complete else [LimitCheck("the drill ran to its end", "yes", "no", passed=False)]
    verdict += [
        LimitCheck("the cluster is healthy again", "yes", healthy, recovered),
        LimitCheck("corrupted or resurrected values", "0", str(wrong), not wrong),
        LimitCheck("keys that could not be read at the end", "0", str(findings.unread), not findings.unread),
    ]
    if limits.unavailable_ms is not None:
        counted = [each for each in outages if each.expected]
        worst = max((each.longest_ms for each in counted), default=0.0)
        endless = any(not each.over for each in counted)
        found = f"{worst:.0f} ms" + (", still ongoing" if endless else "")
        passed = worst <= limits.unavailable_ms and not endless
        verdict.append(
            LimitCheck("longest time without a write", f"{limits.unavailable_ms:g} ms", found, passed)
        )
    if limits.lost is not None:
        lost = len(findings.lost)
        verdict.append(
            LimitCheck("acknowledged writes lost", str(limits.lost), str(lost), lost <= limits.lost)
        )
    if limits.errors is not None:
        count = sum(each.count for each in errors)
        verdict.append(
            LimitCheck("errors of clients", str(limits.errors), str(count), count <= limits.errors)
        )
    return tuple(verdict)


def grouped(errors: Sequence[tuple[float, str, str]]) -> tuple[ClientErrors, ...]:
    """Groups (time, kind, text) entries by kind, most frequent first."""
    kinds: dict[str, list[tuple[float, str]]] = {}
    for at_ms, kind, text in errors:
        kinds.setdefault(kind, []).append((at_ms, text))
    found = [
        ClientErrors(kind, len(each), min(each)[0], max(each)[0], min(each)[1])
        for kind, each in kinds.items()
    ]
    return tuple(sorted(found, key=lambda errors: (-errors.count, errors.kind)))
