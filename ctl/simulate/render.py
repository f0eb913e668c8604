"""A simulation's report: on the terminal, as JSON, and as a page with the drills' pictures."""

from collections.abc import Iterable, Sequence
from dataclasses import asdict

from rich.console import Console
from rich.text import Text

from ctl.core.render import html, json_output
from ctl.core.render.formatting import duration, memory, plural
from ctl.core.render.json_output import Json
from ctl.core.render.terminal import warn
from ctl.drill.render.page import phases, section_parts
from ctl.drill.render.report import print_section
from ctl.drill.render.tables import Section, milestones_section, timeline_section
from ctl.simulate.plan.report import (
    CAUSES,
    BusTraffic,
    Cause,
    RecoveryBlocker,
    ShardReport,
    SimulationReport,
    WriteGap,
)
from ctl.text import listed, shortened
from gossip.slots import SLOT_COUNT, SlotSet

LISTED_MAX = 5
"""More shards with one cause share a row."""
BAR_WIDTH = 12


def print_report(console: Console, report: SimulationReport) -> None:
    """The answer comes first. The timeline is left to the page and to JSON."""
    console.print(Text(_heading(report), style="bold"))
    console.print(Text(_setting(report), style="dim"))
    console.print(Text(_answer(report), style="bold green" if report.recovers else "bold red"))
    for note in _notes(report):
        warn(console, note)
    for section in _sections(report):
        print_section(console, section)


def page(report: SimulationReport) -> str:
    """One self-contained file."""
    answer = Section(_answer(report), sentences=(_setting(report), *_notes(report)))
    parts = section_parts(answer, "PASSED" if report.recovers else "FAILED")
    if len(report.milestones) > 1:
        parts += [html.heading("Phases, after the fault"), phases(report.milestones)]
    bars = [
        (name, gap.begin_ms, report.end_ms if gap.end_ms is None else gap.end_ms, _length(gap))
        for name, _, shards in _rows(report)
        for gap in _longest(shards).gaps
    ]
    if bars:
        parts += [html.heading("Times without writes"), html.phases(bars)]
    sent = [second.bytes_per_s for second in report.traffic]
    chart = html.figure(
        f"Bus traffic after the fault: up to {memory(round(max(sent)))}/s",
        html.area(sent, max(sent)),
        html.scale("0 s", duration(report.end_ms)),
    )
    for section in _sections(report):
        parts += section_parts(section, "")
    return html.page(_heading(report), [*parts, chart, *section_parts(timeline_section(report.marks), "")])


def document(report: SimulationReport) -> dict[str, Json]:
    """The --json form; times in milliseconds after the fault."""
    scenario = report.scenario
    return {
        "title": scenario.title,
        "recovers": report.recovers,
        "recovered_ms": report.recovered_ms,
        "simulated_ms": report.end_ms,
        "seed": scenario.question.seed,
        "node_count": len(scenario.members),
        "node_timeout_ms": scenario.node_timeout_ms,
        "latency_ms": scenario.question.latency_ms,
        "faults": [{"kind": each.kind, "nodes": [m.name for m in each.members]} for each in scenario.faults],
        "shards": [
            {
                "shard": each.shard,
                "slots": json_output.ranges(each.slots),
                "primary": each.primary or None,
                "unavailable_ms": each.unavailable_ms,
                "gaps": [asdict(gap) for gap in each.gaps],
                "obstacle": asdict(each.obstacle) if each.obstacle else None,
                "lost_writes_ms": each.lost_writes_ms,
            }
            for each in report.shards
        ],
        "bus": {"idle": asdict(report.idle), "peak": asdict(report.peak)},
        "milestones": [asdict(each) for each in report.milestones],
        "timeline": [asdict(each) for each in report.marks],
        "notes": scenario.notes,
    }


def _heading(report: SimulationReport) -> str:
    return f"Simulation: {report.scenario.title}"


def _setting(report: SimulationReport) -> str:
    """Describes the run: `hits 40 of 120 nodes, 20 of 60 primaries · node timeout 15000 ms · seed 1`."""
    scenario = report.scenario
    hit = [member for fault in scenario.faults for member in fault.members]
    primaries = sum(bool(member.line.slots) for member in hit)
    return (
        f"hits {len(hit):,} of {plural(len(scenario.members), 'node')}, "
        f"{primaries:,} of {plural(len(report.shards), 'primary')} · "
        f"node timeout {scenario.node_timeout_ms} ms · seed {scenario.question.seed}"
    )


def _answer(report: SimulationReport) -> str:
    if report.recovered_ms is None:
        down = _slots(shard for shard in report.shards if shard.obstacle)
        share = "all" if len(down) == SLOT_COUNT else f"{len(down):,} of"
        return f"The cluster does not recover: {share} {SLOT_COUNT:,} slots stay unavailable."
    if not any(shard.gaps for shard in report.shards):
        return "All slots stay available."
    return f"The cluster recovers: all slots are available again after {duration(report.recovered_ms)}."


def _notes(report: SimulationReport) -> list[str]:
    notes = list(report.scenario.notes)
    if losing := [shard for shard in report.shards if shard.lost_writes_ms]:
        longest = duration(max(shard.lost_writes_ms for shard in losing))
        who = listed((shard.shard for shard in losing), "accepts", limit=3)
        notes.append(f"{who} writes behind the cut for up to {longest}. The failover discards those writes.")
    return notes


def _sections(report: SimulationReport) -> list[Section]:
    found = [_obstacles(report), _unavailable(report), milestones_section(report.milestones), _bus(report)]
    return [section for section in found if section.rows or section.sentences]


def _obstacles(report: SimulationReport) -> Section:
    groups: dict[RecoveryBlocker, list[ShardReport]] = {}
    for shard in report.shards:
        if shard.obstacle:
            groups.setdefault(shard.obstacle, []).append(shard)
    sentences = []
    for obstacle, shards in groups.items():
        sentences.append(
            f"{plural(len(shards), 'shard')}, slots {shortened(_slots(shards), 3)}: {obstacle.text}."
        )
        sentences += [f"  → {obstacle.remedy}"] if obstacle.remedy else []
    return Section("What cannot recover", sentences=tuple(sentences))


def _rows(report: SimulationReport) -> list[tuple[str, Cause, Sequence[ShardReport]]]:
    """The shards with gaps, by cause and by whether they recover: a name, the cause, the shards."""
    groups: dict[tuple[Cause, bool], list[ShardReport]] = {}
    for shard in report.shards:
        if shard.gaps:
            groups.setdefault((shard.gaps[0].cause, shard.obstacle is None), []).append(shard)
    rows: list[tuple[str, Cause, Sequence[ShardReport]]] = []
    for (cause, _), shards in sorted(groups.items(), key=lambda item: list(CAUSES).index(item[0][0])):
        if len(shards) > LISTED_MAX:
            rows.append((plural(len(shards), "shard"), cause, shards))
        else:
            rows += [(shard.shard, cause, [shard]) for shard in shards]
    return rows


def _unavailable(report: SimulationReport) -> Section:
    scale_ms = report.recovered_ms or report.end_ms
    rows = [
        (name, _slots_cell(shards), _how_long(shards), _bar(shards, scale_ms), CAUSES[cause])
        for name, cause, shards in _rows(report)
    ]
    headings = ("shard", "slots", "how long", f"0 to {duration(scale_ms)}", "first cause")
    sentences = []
    if report.recovers and any(cause == "coverage" for _, cause, _ in _rows(report)):
        sentences.append(
            "With cluster-require-full-coverage, all shards stop once one has had no primary for the"
            " node timeout."
        )
    return Section("Unavailable slots", headings, tuple(rows), tuple(sentences))


def _slots(shards: Iterable[ShardReport]) -> SlotSet:
    return SlotSet.joined(shard.slots for shard in shards)


def _slots_cell(shards: Sequence[ShardReport]) -> str:
    slots = _slots(shards)
    return str(slots) if len(slots.ranges()) == 1 else plural(len(slots), "slot")


def _longest(shards: Sequence[ShardReport]) -> ShardReport:
    return max(shards, key=lambda shard: shard.unavailable_ms or 0)


def _how_long(shards: Sequence[ShardReport]) -> str:
    times = [shard.unavailable_ms for shard in shards if shard.unavailable_ms is not None]
    return " to ".join(dict.fromkeys(map(duration, (min(times), max(times))))) if times else "permanently"


def _length(gap: WriteGap) -> str:
    return "permanently" if gap.end_ms is None else duration(gap.end_ms - gap.begin_ms)


def _bar(shards: Sequence[ShardReport], scale_ms: int) -> str:
    """Draws `····████····`: a cell is filled if one of the shards is unavailable in it."""
    gaps = {(gap.begin_ms, gap.end_ms or scale_ms) for shard in shards for gap in shard.gaps}
    cells = ((scale_ms * at / BAR_WIDTH, scale_ms * (at + 1) / BAR_WIDTH) for at in range(BAR_WIDTH))
    return "".join("█" if any(b < right and e > left for b, e in gaps) else "·" for left, right in cells)


def _bus(report: SimulationReport) -> Section:
    nodes = len(report.scenario.settings)

    def row(name: str, traffic: BusTraffic) -> tuple[str, ...]:
        messages, size = traffic.messages_per_s, traffic.bytes_per_s
        each = f"{messages / nodes:,.1f} messages/s, {memory(round(size / nodes))}/s"
        return name, each, f"{messages:,.0f} messages/s, {memory(round(size))}/s"

    rows = (row("before", report.idle), row("peak after", report.peak))
    return Section("Bus traffic", ("", "each node sends", "all nodes"), rows)
