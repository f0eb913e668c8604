"""`ctl cluster resume`"""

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
from ctl.changes.commands.stages import show_steps
from ctl.changes.commands.unfinished import (
    find_unfinished,
    nothing_unfinished,
    outgrown_limits,
    with_journal_passwords,
)
from ctl.changes.execute.change import resume
from ctl.changes.plan.change import Change, Configure, Move, Step
from ctl.changes.plan.step_titles import step_title
from ctl.changes.render.change import cost, print_plan
from ctl.core.commands.common import Decorated, Verb, confirm, maxmemory_option
from ctl.core.render.console import stderr
from ctl.errors import UsageError


def no_rewrite_option(function: Decorated) -> Decorated:
    text = "Finish a change of settings without saving it in the nodes' configuration files."
    return click.option("--no-rewrite", is_flag=True, help=text)(function)


@click.command("resume", cls=Verb, example="ctl cluster resume")
@dry_run_option
@no_rewrite_option
@journal_option
@maxmemory_option
@accept_data_option
@run_options
def command(no_rewrite: bool, **options: Any) -> None:
    """Finish an interrupted change.

    Follows the journal of the ctl that started the change. On another machine, where there is no journal, it
    finishes slot moves that are still open.
    """
    resume_change(with_journal_passwords(ChangeOptions.of(options)), no_rewrite=no_rewrite)


def resume_change(opts: ChangeOptions, *, no_rewrite: bool) -> None:
    """Implements `resume` for both clusters and sentinels. Raises CtlError."""
    found = find_unfinished(opts)
    if found is None:
        nothing_unfinished(opts)
        return
    risks = outgrown_limits(opts, found.change, backward=False)
    found = replace(found, change=replace(found.change, risks=(*found.change.risks, *risks)))
    if no_rewrite:
        found = replace(found, change=_without_rewrites(found.change))
    if opts.dry_run:
        left = [step for number, step in enumerate(found.change.steps) if number not in found.done]
        show_remaining(opts, "finish", found.change, left)
        return
    if not opts.as_json:
        print_plan(stderr(), found.change)
    if risks:
        try:
            confirm("Go on?", yes=opts.yes, as_json=opts.as_json)
        except UsageError as error:  # JSON has shown no plan
            raise UsageError(risks[0], "To go on anyway, run `ctl cluster resume --yes`.") from error
    run_and_report(opts, lambda on_event: resume(opts.location, found, on_event))


def show_remaining(opts: ChangeOptions, action: str, change: Change, steps: Sequence[Step]) -> None:
    """Shows the steps to finish or to undo. A move may be partly done, so its cost is an upper bound."""
    lines = [
        ("" if isinstance(step, Move) else f"{action}: ")
        + step_title(step, change.roster)
        + (f" (at most {cost(step.keys, step.size_bytes)})" if isinstance(step, Move) and step.keys else "")
        for step in steps
    ]
    show_steps(f"{action}: {change.title}", lines, change.risks, dry_run=opts.dry_run, as_json=opts.as_json)


def _without_rewrites(change: Change) -> Change:
    if not any(isinstance(step, Configure) for step in change.steps):
        raise UsageError(f"--no-rewrite does not apply to {change.verb}", "Leave it out.")
    steps = (replace(step, rewrite=False) if isinstance(step, Configure) else step for step in change.steps)
    return replace(change, steps=tuple(steps))
