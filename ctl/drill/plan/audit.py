"""Makes a drill's report from its records, whether the drill has just run or they come from a file.

The records of a drill that was killed stop anywhere. They still show the outages so far, and the lost writes
that later writes revealed. Such a drill never passes, because its keys were not read at the end.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from ctl.drill.plan.history import History, Read, Write, WriteOutcome, check
from ctl.drill.plan.outage import Outage, longest_gap_ms, outage
from ctl.drill.plan.records import DrillRecords
from ctl.drill.plan.report import DrillLimits, DrillReport, LimitCheck, Replacement, grouped, judge
from ctl.drill.plan.throughput import pace
from ctl.drill.plan.timeline import TimelineEvent, condensed, milestones, write_marks
from ctl.errors import CtlError


def audit(records: DrillRecords, limits: DrillLimits) -> DrillReport:
    """Builds a drill's report from its records. Raises CtlError if the records end before the fault."""
    setup, reached = records.setup, records.reached_ms
    if "fault" not in reached:
        raise CtlError("the history ends before the fault was injected", "There is nothing to report.")
    zero_ms, complete = reached["fault"], "end" in reached
    by_writer = _writes_by_writer(records, zero_ms)
    writes = [write for own in by_writer.values() for write in own]
    reads = [replace(r, sent_ms=r.sent_ms - zero_ms, done_ms=r.done_ms - zero_ms) for r in records.reads]
    if "stopped" in reached:
        end_ms = reached["stopped"] - zero_ms
    else:
        end_ms = max(0.0, *(write.done_ms for write in writes))
    findings = check(
        History(tuple(writes), tuple(reads if complete else _without_pending(reads, writes)), records.final)
    )
    outages = tuple(
        outage(w.shard, w.clients, by_writer[w.clients, w.shard], 0.0, end_ms, expected=w.expected)
        for w in setup.writers
    )
    errors = grouped([(each.at_ms - zero_ms, each.kind, each.text) for each in records.errors])
    marks = _marks(records, outages)
    begin_ms = min(write.sent_ms for write in writes)
    verdict = judge(limits, outages, findings, errors, recovered="recovered" in reached, complete=complete)
    if setup.drill.kind == "replace-nodes":
        planned, done = len(setup.drill.victims), len(records.restored)
        verdict += (LimitCheck("nodes not replaced", "0", f"{planned - done} of {planned}", done == planned),)
    return DrillReport(
        drill=setup.drill,
        began_at_s=setup.began_at_s,
        servers=setup.servers,
        node_timeout_ms=setup.node_timeout_ms,
        client_timeout_ms=setup.client_timeout_ms,
        writers=len(setup.writers),
        marks=tuple(marks),
        milestones=tuple(milestones(marks, setup.drill.out_of_reach)),
        outages=outages,
        findings=findings,
        errors=errors,
        recovered_ms=reached["recovered"] - zero_ms if "recovered" in reached else None,
        interrupted="interrupted" in reached,
        notes=(*records.notes, *([] if complete else [_cut_short(end_ms, healed="healed" in reached)])),
        verdict=verdict,
        paces=tuple(
            pace(shard, clients, own, begin_ms, end_ms) for (clients, shard), own in by_writer.items()
        ),
        settings=(*setup.settings, *_limits(limits)),
        complete=complete,
        replacements=tuple(_replacements(records, by_writer.values(), end_ms)),
    )


def _replacements(
    records: DrillRecords, by_shard: Iterable[Sequence[Write]], end_ms: float
) -> Iterator[Replacement]:
    acked = [sorted(each.done_ms for each in own if each.outcome is WriteOutcome.OK) for own in by_shard]
    times_ms = [*(each.at_ms - records.reached_ms["fault"] for each in records.destroyed), end_ms]
    for at, destroyed in enumerate(records.destroyed):
        restored = records.restored[at] if at < len(records.restored) else None
        yield Replacement(
            destroyed.node,
            destroyed.role,
            at_ms=times_ms[at],
            redundancy_ms=restored.at_ms - destroyed.at_ms if restored else None,
            unavailable_ms=max(longest_gap_ms(own, times_ms[at], times_ms[at + 1]) for own in acked),
            replaced_by=restored.new_nodes if restored else (),
        )


def _writes_by_writer(records: DrillRecords, zero_ms: float) -> dict[tuple[str, str], list[Write]]:
    """Each writer's writes, with times after the fault."""
    found: dict[tuple[str, str], list[Write]] = {(w.clients, w.shard): [] for w in records.setup.writers}
    for each in records.writes:
        write = replace(
            each.write, sent_ms=each.write.sent_ms - zero_ms, done_ms=each.write.done_ms - zero_ms
        )
        found[each.clients, each.shard].append(write)
    return found


def _without_pending(reads: Sequence[Read], writes: Sequence[Write]) -> list[Read]:
    """Leaves out reads of values newer than the key's last acknowledged write. That write was still under way
    when the records ended, or nothing shows whether it was kept.
    """
    last = {write.key: write.number for write in writes if write.outcome is WriteOutcome.OK}
    return [read for read in reads if (read.found or 0) <= last.get(read.key, 0)]


def _marks(records: DrillRecords, outages: Sequence[Outage]) -> list[TimelineEvent]:
    drill, reached = records.setup.drill, records.reached_ms
    marks = [TimelineEvent(reached["fault"], "", "fault", drill.title, "ctl")]
    if "healed" in reached and not drill.is_rolling:
        marks.append(TimelineEvent(reached["healed"], "", "healed", "healed", "ctl"))
    marks += records.marks
    marks += (TimelineEvent(d.at_ms, "", "step", f"destroy {d.node}", "ctl") for d in records.destroyed)
    marks += (TimelineEvent(r.at_ms, "", "step", "redundancy is whole", "ctl") for r in records.restored)
    if "recovered" in reached:
        marks.append(TimelineEvent(reached["recovered"], "", "well", "all is well again", "ctl"))
    after_fault = [replace(mark, at_ms=mark.at_ms - reached["fault"]) for mark in marks]
    return condensed([*after_fault, *write_marks(outages, drill.out_of_reach)])


def _cut_short(end_ms: float, *, healed: bool) -> str:
    text = f"The history ends {end_ms / 1000:.1f} s after the fault, before the drill did."
    return text if healed else f"{text} The fault had not been healed by then."


def _limits(limits: DrillLimits) -> list[tuple[str, str]]:
    allowed = (
        ("longest time without a write allowed", limits.unavailable_ms, " ms"),
        ("lost writes allowed", limits.lost, ""),
        ("errors allowed", limits.errors, ""),
    )
    return [(what, "any" if most is None else f"{most:g}{unit}") for what, most, unit in allowed]
