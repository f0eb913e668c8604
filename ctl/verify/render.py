"""The report of `ctl cluster verify`, as lines and as JSON."""

from collections.abc import Iterator
from typing import Any

from ctl.text import count
from ctl.verify.plan import LISTED_MAX, Difference, VerifyReport

SHOWN_MAX = 50


def report_lines(report: VerifyReport) -> Iterator[str]:
    found = sorted(report.differences, key=lambda each: (each.subject == "key", each.db, each.name))
    yield from map(str, [*found, *sorted(report.undecided)][:SHOWN_MAX])
    if (more := report.counts.total() + len(report.undecided) - SHOWN_MAX) > 0:
        yield f"and {more:,} more; --json lists up to {LISTED_MAX:,}"
    yield from (f"not compared: {each}" for each in _not_compared(report))
    yield from _notes(report)
    compared = [count(report.keys, "key")]
    if report.libraries:
        compared.append(count(report.libraries, "function library"))
    if report.indexes:
        compared.append(f"{report.indexes:,} search index{'es' * (report.indexes > 1)}")
    yield f"{', '.join(compared)} compared: {_verdict(report)}"


def _not_compared(report: VerifyReport) -> list[str]:
    return [*report.unread, *filter(None, [report.unlisted])]


def _verdict(report: VerifyReport) -> str:
    parts = []
    if report.differences:
        kinds = ", ".join(f"{number:,} {kind}" for kind, number in (+report.counts).most_common())
        parts.append(f"{count(report.counts.total(), 'difference')} ({kinds})")
    if report.undecided:
        parts.append(f"{len(report.undecided):,} undecided")
    return ", ".join(parts) or ("equal" if report.is_equal else "equal, but not all was compared")


def _notes(report: VerifyReport) -> Iterator[str]:
    yield from report.notes
    for part, number in sorted(report.tolerated.items()):
        yield f"{count(number, 'key', 'differs')} only in {part}, which only Shoal replicates exactly."


def report_document(report: VerifyReport) -> dict[str, Any]:
    return {
        "equal": report.is_equal,
        "keys": report.keys,
        "libraries": report.libraries,
        "indexes": report.indexes,
        "difference_counts": dict(+report.counts),
        "differences": [*map(_document, report.differences)],
        "undecided_count": len(report.undecided),
        "undecided": [*map(_document, report.undecided[:LISTED_MAX])],
        "not_compared": _not_compared(report),
        "notes": [*_notes(report)],
    }


def _document(difference: Difference) -> dict[str, Any]:
    name = difference.name.decode(errors="backslashreplace")
    return difference._asdict() | {"name": name, "node": difference.node or None}
