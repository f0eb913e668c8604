"""A finished change as an HTML page: the slot map before and after, the pace, and the steps."""

from collections.abc import Sequence

from ctl.changes.plan.change import Change
from ctl.changes.plan.step_titles import step_title
from ctl.changes.render.change import cost
from ctl.core.render import html
from ctl.core.render.formatting import duration, memory
from ctl.core.render.html import Html
from ctl.slots.plan.progress import MoveProgress
from ctl.snapshot import ClusterSnapshot, owners

STEPS = 200


def change_page(
    change: Change, direction: str, after: ClusterSnapshot, took_ms: int, reports: Sequence[MoveProgress]
) -> str:
    """Renders a finished change.

    `direction` is `done` or `rolled back`; `reports` are the progress reports of the run.
    """
    names = {seat.node: seat.address for seat in change.roster.seats}
    names |= {member.node_id: member.name for member in after.members}
    before = {seat.node: seat.slots for seat in change.roster.seats if seat.slots}
    parts = [html.heading(direction.capitalize(), "good"), _first_figures(took_ms, reports)]
    if change.moves:
        parts += [
            html.heading("Slots"),
            html.figure("before", html.slots(before, names)),
            html.figure("after", html.slots(owners(after), names)),
        ]
    if len(reports) > 1:
        parts += [html.heading("Slots moved per second"), _pace(reports)]
    steps = [
        (str(number), step_title(step, change.roster)) for number, step in enumerate(change.steps, start=1)
    ]
    parts += [html.heading("Steps"), html.table(("", "what"), steps)]
    if change.moves:
        parts.append(html.paragraph(f"Expected: {cost(change.keys, change.size_bytes)}."))
    parts += [html.paragraph(risk) for risk in change.risks]
    return html.page(f"{change.verb}: {change.title}", parts)


def _first_figures(took_ms: int, reports: Sequence[MoveProgress]) -> Html:
    shown = [("took", duration(took_ms))]
    if reports:
        last = reports[-1]
        shown += [("slots moved", f"{last.slots_done:,}"), ("keys", f"{last.keys_done:,}")]
        if last.bytes_done:
            shown.append(("data", memory(last.bytes_done)))
        if last.longest_pause_ms is not None:
            shown.append(("longest pause of writes", f"{last.longest_pause_ms:.0f} ms"))
    return html.figures(shown)


def _pace(reports: Sequence[MoveProgress]) -> Html:
    """Charts the slots moved per second, averaged between progress reports."""
    total_s = reports[-1].elapsed_s or 1.0
    step_s = total_s / STEPS
    rates = [0.0] * STEPS
    before_s, had = 0.0, 0
    for each in reports:
        first, last = (
            int(before_s / step_s),
            min(STEPS, max(int(before_s / step_s) + 1, int(each.elapsed_s / step_s))),
        )
        for at in range(first, last):
            rates[at] += (each.slots_done - had) / ((last - first) * step_s)
        before_s, had = each.elapsed_s, each.slots_done
    most = max(rates)
    return html.figure(f"up to {most:,.0f}", html.area(rates, most), html.scale("0 s", f"{total_s:.1f} s"))
