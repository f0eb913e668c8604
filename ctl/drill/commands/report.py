"""`ctl drill report`"""

from pathlib import Path
from typing import Any

import click

from ctl.core.commands.common import Verb, json_option
from ctl.drill.commands.output import limits_of, pages_of, report_options, show
from ctl.drill.execute.history_file import read_history
from ctl.drill.plan.audit import audit


@click.command("report", cls=Verb, example="ctl drill report kill.history --max-lost 0 --html kill.html")
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False))
@report_options
@json_option
def command(file: Path, **options: Any) -> None:
    """Audit a recorded drill, and report again.

    FILE was written by a drill with --history. No cluster is needed. The report and the exit status are those
    of the drill, and its limits apply unless others are given. If ctl was killed during the drill, the report
    covers the time until then, and the verdict is FAILED.
    """
    pages = pages_of(options, history=file)
    records = read_history(file)
    show(audit(records, limits_of(options, records.setup.limits)), pages, as_json=options["as_json"])
