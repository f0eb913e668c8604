"""`ctl sentinel apply`"""

from pathlib import Path
from typing import Any

import click

from ctl.changes.commands.apply import read_plan
from ctl.changes.commands.change import ask_and_run
from ctl.core.commands.common import Verb
from ctl.sentinel.commands.change import SentinelChangeOptions, watched_run_options


@click.command("apply", cls=Verb, example="ctl sentinel apply plan.json")
@click.argument("plan", type=click.Path(path_type=Path, dir_okay=False))
@watched_run_options
def command(plan: Path, **options: Any) -> None:
    """Run a plan that was written with --out.

    The plan is refused, and nothing changed, if it was made for other sentinels, if servers, sentinels or
    roles have changed since, or if the file is damaged or of another version.
    """
    ask_and_run(read_plan(plan), SentinelChangeOptions.of(options))
