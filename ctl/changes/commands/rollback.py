"""`ctl cluster rollback`"""

from collections.abc import Sequence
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
from ctl.changes.execute.journal.journal import UnfinishedChange
from ctl.changes.plan.change import Change, Move, undo_of
from ctl.core.commands.common import Verb, confirm, maxmemory_option, run
from ctl.errors import UsageError
from ctl.slots.plan.moves import risks_of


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
    undoing = _undoing(opts, found, risks)
    if opts.dry_run or not opts.as_json:
        show_remaining(opts, "undo", undoing, undoing.steps)
    if opts.dry_run:
        return
    confirm("Undo the steps that were done?", yes=opts.yes, as_json=opts.as_json)
    found = replace(found, change=replace(found.change, risks=undoing.risks))
    run_and_report(opts, lambda on_event: rollback(opts.location, found, on_event))


def _undoing(opts: ChangeOptions, found: UnfinishedChange, risks: Sequence[str]) -> Change:
    """The begun steps, last first, with moves reversed, and with the risks of going back. Raises CtlError."""
    change = found.change
    begun = [change.steps[number] for number in sorted(found.begun, reverse=True)]
    steps = (back if isinstance(back, Move) else step for step in begun if (back := undo_of(step)))
    undoing = replace(change, steps=tuple(steps))
    if undoing.moves:
        risks = [*risks_of(run(opts.location.look), undoing.moves, atomic=found.atomic), *risks]
    if undoing.restarts:  # which harm clients alike in both directions
        risks = [*change.risks, *risks]
    return replace(undoing, risks=tuple(risks))
