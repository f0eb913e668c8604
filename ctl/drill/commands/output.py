"""What a drill and `ctl drill report` share: limits, the forms of the report, and the exit status."""

from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import click

from ctl.core.commands.durations import Duration
from ctl.core.commands.report_files import html_option, require_writable, write_pages
from ctl.core.render import json_output
from ctl.core.render.console import say, stdout
from ctl.drill.plan.report import DrillLimits, DrillReport
from ctl.drill.render.page import drill_page
from ctl.drill.render.report import document, page, print_report
from ctl.errors import EXIT_FAILED, EXIT_INTERRUPTED, CtlError, UsageError

Pages = Mapping[Path, Callable[[DrillReport, Path], str]]

FILE = click.Path(path_type=Path, dir_okay=False)


def report_options[Decorated: Callable[..., object]](function: Decorated) -> Decorated:
    """Adds the options for limits and report files."""
    function = html_option(function)
    for name, values, text in reversed(
        (
            ("--max-unavailable-ms", Duration(unit="ms"), "Longest time that a shard may refuse writes."),
            (
                "--max-lost",
                click.IntRange(0),
                "Acknowledged writes that may be lost; 0 in a durable cluster.",
            ),
            ("--max-errors", click.IntRange(0), "Errors that clients may see."),
            ("--report", FILE, "Write the report to FILE.md or FILE.html."),
        )
    ):
        function = click.option(name, type=values, help=text)(function)
    return function


def limits_of(options: Mapping[str, Any], defaults: DrillLimits) -> DrillLimits:
    given = {name: options[f"max_{name}"] for name in ("unavailable_ms", "lost", "errors")}
    return replace(defaults, **{name: most for name, most in given.items() if most is not None})


def pages_of(options: Mapping[str, Any], *, history: Path | None) -> Pages:
    """The report files to write. Raises CtlError if one cannot be written, or would replace the history."""
    wanted = ((options["report"], page), (options["html"], lambda report, _: drill_page(report)))
    pages = {path: write for path, write in wanted if path is not None}
    require_writable(pages)
    if history is not None and history.resolve() in map(Path.resolve, pages):
        raise UsageError(f"the report would overwrite the history in {history}", "Give it another name.")
    return pages


def show(report: DrillReport, pages: Pages, *, as_json: bool, failure: CtlError | None = None) -> None:
    """Prints the report and writes its files. Then raises `failure`, or exits with the verdict's status."""
    if as_json:
        say(json_output.text(document(report)))
    else:
        print_report(stdout(), report)
    write_pages({path: write(report, path) for path, write in pages.items()}, quiet=as_json)
    if failure is not None:
        raise failure
    if report.interrupted:
        click.get_current_context().exit(EXIT_INTERRUPTED)
    if not report.passed:
        click.get_current_context().exit(EXIT_FAILED)
