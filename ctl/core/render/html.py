"""Self-contained HTML pages with style, tables and charts, suitable for attaching to a ticket.

Charts are SVG, stretched to the available width. Their labels are HTML text outside the SVG, so that they are
readable on a phone too. Every string that is passed in is escaped, unless its type is `Html`.
"""

from collections.abc import Iterable, Mapping, Sequence
from html import escape
from importlib.resources import files
from typing import NewType

from ctl.core.render.formatting import plural
from gossip.slots import SLOT_COUNT, SlotSet

Html = NewType("Html", str)
"""Markup built by this module."""

WIDTH = 1000.0
HEIGHT = 60.0
_STYLE = (files("ctl.core.render") / "report.css").read_text()


def page(title: str, parts: Iterable[Html]) -> str:
    """A complete HTML document."""
    body = "\n".join(parts)
    return (
        f'<!doctype html>\n<html lang="en"><head><meta charset="utf-8"><title>{escape(title)}</title>\n'
        f'<meta name="viewport" content="width=device-width, initial-scale=1">\n'
        f'<meta name="color-scheme" content="light dark">\n<style>{_STYLE}</style></head>\n'
        f"<body><h1>{escape(title)}</h1>\n{body}\n</body></html>\n"
    )


def heading(text: str, mark: str = "") -> Html:
    named = f' class="{escape(mark)}"' if mark else ""
    return Html(f"<h2{named}>{escape(text)}</h2>")


def paragraph(text: str) -> Html:
    return Html(f"<p>{escape(text)}</p>")


def table(headings: Sequence[str], rows: Iterable[Sequence[str]]) -> Html:
    lines = [_row("th", headings), *(_row("td", row) for row in rows)]
    return Html('<div class="scroll"><table>\n' + "\n".join(lines) + "\n</table></div>")


def _row(tag: str, cells: Iterable[str]) -> str:
    return f"<tr>{''.join(f'<{tag}>{escape(cell)}</{tag}>' for cell in cells)}</tr>"


def figures(pairs: Iterable[tuple[str, str]]) -> Html:
    """The headline figures, from (name, value) pairs."""
    parts = (f"<div><dt>{escape(name)}</dt><dd>{escape(value)}</dd></div>" for name, value in pairs)
    return Html(f'<dl class="figures">{"".join(parts)}</dl>')


def phases(spans: Sequence[tuple[str, float, float, str]]) -> Html:
    """One bar per row, each from (name, begin, end, label), on a shared scale that starts at 0."""
    total = max((end for _, _, end, _ in spans), default=0) or 1
    lines = []
    for name, begin, end, label in spans:
        left, width = 100 * max(0, begin) / total, 100 * max(0, end - begin) / total
        bar = (
            f'<span class="track"><i style="margin-left:{min(left, 99):.2f}%;width:{width:.2f}%"></i></span>'
        )
        lines.append(f"<li><b>{escape(name)}</b>{bar}<span>{escape(label)}</span></li>")
    return Html(f'<ol class="phases">{"".join(lines)}</ol>')


def figure(caption: str, *charts: Html) -> Html:
    return Html(f"<figure><figcaption>{escape(caption)}</figcaption>{''.join(charts)}</figure>")


def area(values: Sequence[float], most: float, shapes: Iterable[Html] = ()) -> Html:
    """A filled curve in steps of the same width, with `shapes` over it."""
    width = WIDTH / max(1, len(values))
    points = [f"M0 {HEIGHT}"]
    for at, value in enumerate(values):
        points.append(f"V{_y(value, most):.1f}H{(at + 1) * width:.1f}")
    path = f'<path class="area" d="{"".join(points)}V{HEIGHT}Z"/>'
    return _svg("", path + "".join(shapes))


def curve(values: Sequence[float], most: float) -> Html:
    """A line through the middle of each step, with gaps where a value is 0."""
    width = WIDTH / max(1, len(values))
    points, drawing = [], False
    for at, value in enumerate(values):
        if value:
            points.append(f"{'L' if drawing else 'M'}{(at + 0.5) * width:.1f} {_y(value, most):.1f}")
        drawing = bool(value)
    return _svg("low", f'<path class="curve" d="{"".join(points)}"/>')


def band(begin: float, end: float) -> Html:
    """A highlighted time span; `begin` and `end` are fractions of the width."""
    left, right = (WIDTH * min(1, max(0, share)) for share in (begin, end))
    return Html(f'<rect class="gap" x="{left:.1f}" y="0" width="{right - left:.1f}" height="{HEIGHT}"/>')


def moment(at: float) -> Html:
    x = WIDTH * min(1, max(0, at))
    return Html(f'<line class="at" x1="{x:.1f}" x2="{x:.1f}" y1="0" y2="{HEIGHT}"/>')


def scale(*labels: str) -> Html:
    """The labels below a chart, from left to right."""
    return Html(f'<div class="scale">{"".join(f"<span>{escape(label)}</span>" for label in labels)}</div>')


def _y(value: float, most: float) -> float:
    return HEIGHT * (1 - min(1.0, value / most if most else 0))


def _svg(kind: str, inner: str) -> Html:
    named = f' class="{kind}"' if kind else ""
    box = f'viewBox="0 0 {WIDTH:.0f} {HEIGHT:.0f}" preserveAspectRatio="none" aria-hidden="true"'
    return Html(f"<svg{named} {box}>{inner}</svg>")


def slots(owned: Mapping[str, SlotSet], names: Mapping[str, str]) -> Html:
    """All slots as one band, with a legend of owners below. A node has the same colour in every band."""
    ids = sorted(names)
    shapes, legend = [], []
    for node, own in owned.items():
        colour = f"hsl({(ids.index(node) * 137 + 210) % 360 if node in ids else 0} 55% 52%)"
        for first, last in own.ranges():
            left, right = (WIDTH * edge / SLOT_COUNT for edge in (first, last + 1))
            shapes.append(
                f'<rect fill="{colour}" x="{left:.2f}" width="{right - left:.2f}" height="{HEIGHT}"/>'
            )
        name = escape(names.get(node, node[:8]))
        slots = plural(len(own), "slot")
        legend.append(f'<span><i style="background:{colour}"></i>{name}, {slots}</span>')
    return Html(f'{_svg("", "".join(shapes))}<div class="legend">{"".join(legend)}</div>')
