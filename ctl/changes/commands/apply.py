"""`ctl cluster apply`"""

from pathlib import Path
from typing import Any

import click

from ctl.changes.commands.change import ChangeOptions, ask_and_run, run_options, without_outsiders
from ctl.changes.plan.change import Change
from ctl.changes.plan.change_file import parse
from ctl.core.commands.common import Verb, maxmemory_option
from ctl.errors import UsageError
from node.base.text_files import TextError, text_of


@click.command("apply", cls=Verb, example="ctl cluster apply plan.json")
@click.argument("plan", type=click.Path(path_type=Path, dir_okay=False))
@maxmemory_option
@run_options
def command(plan: Path, **options: Any) -> None:
    """Run a plan that was written with --out.

    The plan is refused, and nothing changed, if it was made for another cluster, if members, roles or slots
    have changed since, or if the file is damaged or of another version.
    """
    change, opts = read_plan(plan), ChangeOptions.of(options)
    ask_and_run(change, without_outsiders(opts) if change.verb == "add-node" else opts)


def read_plan(path: Path) -> Change:
    """Reads a plan file. Raises UsageError if the file cannot be read, PlanError if it is not a plan."""
    try:
        return parse(text_of(path.read_bytes()))
    except (OSError, TextError) as error:
        raise UsageError(f"cannot read {path}: {getattr(error, 'strerror', error)}") from None
