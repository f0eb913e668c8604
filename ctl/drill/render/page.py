"""A drill as an HTML page: the verdict, the phases, each shard's writes and their gap, then all tables."""

from collections.abc import Iterator, Sequence

from ctl.core.render import html
from ctl.core.render.formatting import duration
from ctl.core.render.html import Html
from ctl.drill.plan.outage import Outage
from ctl.drill.plan.report import DrillReport
from ctl.drill.plan.throughput import Throughput
from ctl.drill.plan.timeline import Milestone
from ctl.drill.render.tables import LISTED_MAX, Section, heading, sections, verdict_label

HEALED = "healed"
_APART = (HEALED, "all is well again")


def drill_page(report: DrillReport) -> str:
    """One self-contained file."""
    verdict, *rest = sections(report)
    parts = [*section_parts(verdict, verdict_label(report)), _first_figures(report)]
    if len(report.milestones) > 1 and not report.drill.is_rolling:
        parts += [html.heading("Phases, after the fault"), phases(report.milestones)]
    if repairs := _repairs(report):
        parts += [html.heading("Repairs"), html.phases(repairs)]
    if report.paces:
        parts += [html.heading("Writes per second"), *_shards(report)]
    for section in rest:
        parts += section_parts(section, "")
    lost = report.findings.lost
    if len(lost) > LISTED_MAX:
        rows = [(each.key, str(each.number), str(round(each.acked_ms)), each.node) for each in lost]
        parts += [html.heading("All lost writes"), html.table(("key", "number", "ms", "node"), rows)]
    if report.settings:
        parts += [html.heading("Settings"), html.table(("what", "value"), report.settings)]
    return html.page(heading(report), parts)


def _first_figures(report: DrillReport) -> Html:
    worst = max((each.longest_ms for each in report.outages if each.expected), default=0.0)
    found = report.findings
    missing = "not in time" if report.complete else "unknown"
    recovered = missing if report.recovered_ms is None else duration(round(report.recovered_ms))
    return html.figures(
        [
            ("longest time without a write", duration(round(worst))),
            ("acknowledged writes lost", f"{len(found.lost):,}"),
            ("writes acknowledged", f"{found.acked:,}"),
            ("errors of clients", f"{sum(each.count for each in report.errors):,}"),
            ("from the fault until full recovery", recovered),
        ]
    )


def _repairs(report: DrillReport) -> list[tuple[str, float, float, str]]:
    """A span for each destroyed node, until full redundancy."""
    return [
        (each.node, each.at_ms, each.at_ms + each.redundancy_ms, duration(round(each.redundancy_ms)))
        for each in report.replacements
        if each.redundancy_ms is not None
    ]


def phases(milestones: Sequence[Milestone]) -> Html:
    """Splits the timeline into phases.

    Each phase starts where the previous one ended. Healing is left out, since the drill decides when.
    """
    reached = [each for each in milestones if each.name not in _APART]
    spans, before_ms = [], 0.0
    for each in reached[1:]:
        label = f"{duration(round(each.at_ms))} {each.node}"
        spans.append((each.name, min(before_ms, each.at_ms), each.at_ms, label))
        before_ms = each.at_ms
    return html.phases(spans)


def _shards(report: DrillReport) -> Iterator[Html]:
    """All shards use the same scales, so that they can be compared."""
    most = max(value for pace in report.paces for value in pace.per_s)
    slowest = max(value for pace in report.paces for value in pace.slowest_ms)
    outages = {(each.shard, each.clients): each for each in report.outages}
    for pace in report.paces:
        yield _shard(report, pace, outages.get((pace.shard, pace.clients)), most, slowest)


def _shard(report: DrillReport, pace: Throughput, outage: Outage | None, most: float, slowest: float) -> Html:
    lasts_ms = len(pace.acked) * pace.step_ms

    def share(at_ms: float) -> float:
        return (at_ms - pace.begin_ms) / lasts_ms

    shapes = [html.moment(share(at_ms)) for at_ms in [each.at_ms for each in report.replacements] or [0.0]]
    shapes += [html.moment(share(each.at_ms)) for each in report.milestones if each.name == HEALED]
    who = pace.shard if len(report.drill.sides) == 1 else f"{pace.shard}, {pace.clients}"
    gap = ""
    if outage is not None:
        gap = f", none for {duration(round(outage.longest_ms))}"
        shapes.append(html.band(share(outage.begin_ms), share(outage.end_ms)))
    return html.figure(
        f"{who}: up to {max(pace.per_s):,.0f} per second{gap}",
        html.area(pace.per_s, most, shapes),
        html.curve(pace.slowest_ms, slowest),
        html.scale(
            _second(pace.begin_ms), _second(pace.begin_ms + lasts_ms / 2), _second(pace.begin_ms + lasts_ms)
        ),
        html.paragraph(
            "The curve is the slowest write of each moment. "
            f"All writes: median {pace.half_ms:.1f} ms, p99 {pace.most_ms:.1f} ms, "
            f"slowest {max(pace.slowest_ms):.0f} ms."
        ),
    )


def _second(at_ms: float) -> str:
    return f"{at_ms / 1000:+.1f} s"


def section_parts(section: Section, mark: str) -> list[Html]:
    parts = [html.heading(section.title, mark), *map(html.paragraph, section.sentences)]
    return [*parts, html.table(section.headings, section.rows)] if section.rows else parts
