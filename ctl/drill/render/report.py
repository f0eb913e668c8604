"""A drill's plan and report: on the terminal, as JSON, and as a page of Markdown or HTML."""

from dataclasses import asdict
from pathlib import Path

from rich.console import Console
from rich.table import Table
from rich.text import Text

from ctl.core.render.json_output import Json
from ctl.core.render.terminal import warn
from ctl.drill.plan.drill import Drill
from ctl.drill.plan.report import DrillReport
from ctl.drill.render.page import drill_page
from ctl.drill.render.tables import Section, heading, sections, verdict_label


def print_plan(console: Console, drill: Drill) -> None:
    """Prints what is about to be done, and the risks."""
    console.print(Text(drill.title, style="bold"))
    for sentence in drill.details:
        console.print(Text(sentence))
    for risk in drill.risks:
        warn(console, risk)


def print_report(console: Console, report: DrillReport) -> None:
    """Prints the verdict last, since a terminal shows the end of the output."""
    console.print(Text(heading(report), style="bold"))
    for section in reversed(sections(report)):
        print_section(console, section)


def print_section(console: Console, section: Section) -> None:
    style = "bold red" if section.title.endswith("FAILED") else "bold"
    console.print(Text(f"\n{section.title}", style=style))
    for sentence in section.sentences:
        console.print(Text(sentence))
    if section.rows:
        table = Table(box=None, pad_edge=False, header_style="dim")
        for each in section.headings:
            table.add_column(each, justify="right" if each == "ms" else "left")
        for row in section.rows:
            table.add_row(*(Text(cell, style="red" if cell == "FAILED" else "") for cell in row))
        console.print(table)


def document(report: DrillReport) -> dict[str, Json]:
    """The --json form; times in milliseconds after the fault."""
    found = report.findings
    lists = ("lost", "stale", "vanished", "phantoms", "replayed")
    return {
        "drill": report.drill.kind,
        "title": report.drill.title,
        "verdict": verdict_label(report).lower(),
        "judgements": [asdict(each) for each in report.verdict],
        "began_at_s": report.began_at_s,
        "interrupted": report.interrupted,
        "complete": report.complete,
        "recovered_ms": report.recovered_ms,
        "servers": report.servers,
        "node_timeout_ms": report.node_timeout_ms,
        "client_timeout_ms": report.client_timeout_ms,
        "sides": report.drill.sides,
        "victims": report.drill.victims,
        "milestones": [asdict(each) for each in report.milestones],
        "replacements": [asdict(each) for each in report.replacements],
        "outages": [asdict(each) for each in report.outages],
        "counts": {
            **{name: len(getattr(found, name)) for name in lists},
            **{
                name: getattr(found, name)
                for name in ("keys", "writes", "acked", "refused", "unknown", "reads", "unread", "undecided")
            },
        },
        **{name: [asdict(each) for each in getattr(found, name)] for name in lists},
        "errors": [asdict(each) for each in report.errors],
        "timeline": [asdict(each) for each in report.marks],
        "notes": report.notes,
    }


def page(report: DrillReport, path: Path) -> str:
    """The report as HTML if `path` ends in .html or .htm, otherwise as Markdown."""
    if path.suffix.lower() in (".html", ".htm"):
        return drill_page(report)
    return "\n".join([f"# {heading(report)}", *map(_markdown, sections(report)), ""])


def _markdown(section: Section) -> str:
    lines = [f"\n## {section.title}"]
    for sentence in section.sentences:
        lines += ["", sentence]
    if section.rows:
        lines += ["", _row(section.headings), _row(tuple("---" for _ in section.headings))]
        lines += [_row(row) for row in section.rows]
    return "\n".join(lines)


def _row(cells: tuple[str, ...]) -> str:
    return f"| {' | '.join(cell.replace('|', chr(92) + '|') for cell in cells)} |"
