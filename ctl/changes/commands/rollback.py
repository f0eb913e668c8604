"""`ctl cluster rollback`"""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import click

from ctl.changes.commands.change import (
    ChangeOptions,
    accept_data_option,
    dry_run_option,
    journal_option,
    run_and_report,
    run_options,
)
from ctl.changes.commands.resume import show_remaining
from ctl.changes.commands.unfinished import (
    find_unfinished,
    nothing_unfinished,
    outgrown_limits,
    with_journal_passwords,
)
from ctl.changes.execute.change import rollback
from ctl.changes.plan.change import Move, undo_of
from ctl.changes.render.change import print_plan
from ctl.core.commands.common import Verb, confirm, maxmemory_option
from ctl.core.render.console import stderr
from ctl.errors import UsageError


@click.command("rollback", cls=Verb, example="ctl cluster rollback")
@dry_run_option
@journal_option
@maxmemory_option
@accept_data_option
@run_options
def command(**options: Any) -> None:
    """Undo an interrupted change.

    Steps are undone in reverse order. A slot that is only partly moved is finished first, so that no key is
    ever unavailable. A removed node cannot be brought back; use resume then.
    """
    undo(with_journal_passwords(ChangeOptions.of(options)))


def undo(opts: ChangeOptions) -> None:
    """Implements `rollback` for both clusters and sentinels. Raises CtlError."""
    found = find_unfinished(opts)
    if found is None:
        nothing_unfinished(opts)
        return
    risks = [f"After the rollback, {each}" for each in outgrown_limits(opts, found.change, backward=True)]
    if risks and opts.as_json and not (opts.yes or opts.dry_run):
        raise UsageError(risks[0], "To go on anyway, run `ctl cluster rollback --yes`.")
    found = replace(found, change=replace(found.change, risks=tuple(risks)))  # not those of going on
    if opts.dry_run:
        begun = [found.change.steps[number] for number in sorted(found.begun, reverse=True)]
        undoing = [
            (undo_of(step) if isinstance(step, Move) else None) or step for step in begun if undo_of(step)
        ]
        show_remaining(opts, "undo", found.change, undoing)
        return
    if not opts.as_json:
        print_plan(stderr(), found.change)
    confirm("Undo the steps that were done?", yes=opts.yes, as_json=opts.as_json)
    run_and_report(opts, lambda on_event: rollback(opts.location, found, on_event))
