"""A drill's report as sections of sentences and tables, shared by the terminal output and the pages."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime

from ctl.core.render.formatting import plural
from ctl.drill.plan.report import DrillReport
from ctl.drill.plan.timeline import Milestone, TimelineEvent

LISTED_MAX = 20
MARKS_MAX = 60
# Of little use on a first reading; --json has them.
_DETAILS = frozenset(("report", "ready", "unable", "switch"))
# Every step of a rolling restart has its own failover, whose details would hide the steps.
_STEPS = frozenset(("fault", "step", "promoted", "synced", "fail", "gap", "well"))


@dataclass(frozen=True, slots=True)
class Section:
    """One section of a report.

    `rows` have as many cells as `headings`; `sentences` are shown before the table.
    """

    title: str
    headings: tuple[str, ...] = ()
    rows: tuple[tuple[str, ...], ...] = ()
    sentences: tuple[str, ...] = ()


def verdict_label(report: DrillReport) -> str:
    return "PASSED" if report.passed else "FAILED"


def sections(report: DrillReport) -> list[Section]:
    """Builds the report's sections: how it ended, what happened, who was affected."""
    rolling = report.drill.is_rolling
    return [
        _verdict(report),
        *([_replacements(report)] if report.replacements else []),
        *([] if rolling else [milestones_section(report.milestones)]),  # each step has its own
        _outages(report),
        _writes(report),
        *_errors(report),
        timeline_section(report.marks, rolling=rolling),
    ]


def heading(report: DrillReport) -> str:
    return f"Drill {report.drill.kind}: {report.drill.title}"


def _verdict(report: DrillReport) -> Section:
    rows = [
        (each.what, each.allowed, each.found, "ok" if each.passed else "FAILED") for each in report.verdict
    ]
    began = datetime.fromtimestamp(report.began_at_s).astimezone().strftime("%Y-%m-%d %H:%M:%S %z")
    sides = report.drill.sides
    where = plural(sum(map(len, sides)), "node") + f" ({', '.join(report.servers)})"
    sentences = [
        f"{began}, {where}, {report.drill.patience} {report.node_timeout_ms} ms; "
        f"{plural(report.writers, 'writer')}, client timeout {report.client_timeout_ms} ms."
    ]
    sentences += [
        f"Side {at}: {', '.join(side)}" + (" (majority)" if at - 1 == report.drill.majority else "")
        for at, side in enumerate(sides, 1)
        if len(sides) > 1
    ]
    if report.interrupted and report.complete:
        destroys = report.drill.kind == "replace-nodes"
        effect = "no more nodes were destroyed" if destroys else "the fault was healed early"
        sentences.append(f"Interrupted: {effect}.")
    sentences += report.notes
    return Section(
        f"Verdict: {verdict_label(report)}", ("what", "allowed", "found", ""), tuple(rows), tuple(sentences)
    )


def milestones_section(milestones: Sequence[Milestone]) -> Section:
    rows = [(_ms(each.at_ms), each.name, each.node) for each in milestones]
    return Section("Milestones", ("ms", "what", "where"), tuple(rows))


def _replacements(report: DrillReport) -> Section:
    missing = "not reached" if report.complete else "unknown"
    rows = [
        (
            each.node,
            each.role,
            missing if each.redundancy_ms is None else _ms(each.redundancy_ms),
            _ms(each.unavailable_ms),
            ", ".join(each.replaced_by),
        )
        for each in report.replacements
    ]
    headings = ("destroyed", "role", "ms", "ms without a write", "replaced by")
    return Section("Time to full redundancy", headings, tuple(rows))


def _outages(report: DrillReport) -> Section:
    rows = [
        (
            each.shard,
            each.clients,
            _ms(each.longest_ms) + ("" if each.over else ", ongoing"),
            f"{_ms(each.begin_ms)} to {_ms(each.end_ms)}",
            _ms(each.usual_ms),
            f"{each.acked} of {each.attempts}",
            "" if each.expected else "not judged: on a minority side",
        )
        for each in report.outages
    ]
    headings = ("shard", "clients", "ms", "when", "ms before the fault", "acknowledged", "")
    return Section("Longest time without an acknowledged write", headings, tuple(rows))


def _writes(report: DrillReport) -> Section:
    found = report.findings
    sentences = [
        f"{plural(found.writes, 'write')} of {plural(found.keys, 'key')}: {found.acked:,} acknowledged, "
        f"{found.refused:,} refused, {found.unknown:,} without a reply; {plural(found.reads, 'read')}.",
        f"{plural(len(found.lost), 'acknowledged write')} lost, {plural(len(found.stale), 'stale read')}, "
        f"{plural(len(found.vanished), 'read')} of values that were lost later, "
        f"{plural(len(found.phantoms), 'phantom value')}, {len(found.replayed):,} resurrected.",
    ]
    if found.undecided:
        sentences.append(
            f"{plural(found.undecided, 'write')} without a reply took effect; earlier losses may be hidden."
        )
    rows = [
        ("lost", each.key, str(each.number), _ms(each.acked_ms), each.node)
        for each in found.lost[:LISTED_MAX]
    ]
    for kind, odd in (("stale", found.stale), ("phantom", found.phantoms), ("resurrected", found.replayed)):
        rows += [(kind, each.key, str(each.found), _ms(each.at_ms), each.node) for each in odd[:LISTED_MAX]]
    if len(found.lost) > LISTED_MAX:
        sentences.append(f"The first {LISTED_MAX} lost writes are listed; --json has all.")
    return Section("Writes", ("what", "key", "number", "ms", "node"), tuple(rows), tuple(sentences))


def _errors(report: DrillReport) -> Sequence[Section]:
    rows = [
        (each.kind, str(each.count), f"{_ms(each.first_ms)} to {_ms(each.last_ms)}", each.example)
        for each in report.errors
    ]
    return (
        [Section("Errors of clients", ("kind", "count", "when", "first example"), tuple(rows))]
        if rows
        else []
    )


def timeline_section(timeline: Sequence[TimelineEvent], *, rolling: bool = False) -> Section:
    marks = [
        mark
        for mark in timeline
        if mark.at_ms >= 0 and (mark.kind in _STEPS if rolling else mark.kind not in _DETAILS)
    ]
    rows = [(_ms(mark.at_ms), mark.node or mark.source, mark.text) for mark in marks[:MARKS_MAX]]
    left = len(marks) - len(rows)
    sentences = (f"{plural(left, 'line')} more in --json.",) if left else ()
    return Section("Timeline, in ms after the fault", ("ms", "where", "what"), tuple(rows), sentences)


def _ms(value: float | None) -> str:
    return "end" if value is None else str(round(value))
