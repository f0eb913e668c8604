"""Verbs that consist of several changes, because each is planned with the nodes that the last one added."""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from functools import partial

from ctl.changes.commands.change import ChangeOptions, Planner, planned
from ctl.changes.execute.change import require_lockable, run_change
from ctl.changes.plan.change import Move
from ctl.core.commands.common import ClusterTarget, confirm, run
from ctl.core.render import json_output
from ctl.core.render.cluster import print_status
from ctl.core.render.console import say, stdout
from ctl.core.render.progress import progress_with_notes
from ctl.errors import CtlError, StoppedByUserError
from ctl.local.execute.cluster import load
from ctl.text import count

Stage = Callable[[ChangeOptions], Planner]


def agree(
    title: str,
    steps: Iterable[str],
    risks: Sequence[str],
    *,
    dry_run: bool,
    yes: bool,
    as_json: bool,
    moves: Sequence[Move] = (),
) -> bool:
    """Shows a plan, and asks. False for a dry run. Raises CtlError."""
    show_steps(title, steps, risks, dry_run=dry_run, as_json=as_json, moves=moves)
    if not dry_run:
        confirm("Do this?", yes=yes, as_json=as_json)
    return not dry_run


def show_steps(
    title: str,
    steps: Iterable[str],
    risks: Sequence[str],
    *,
    dry_run: bool,
    as_json: bool,
    moves: Sequence[Move] = (),
) -> None:
    """Leaves out empty steps. JSON shows a plan only in a dry run."""
    slots, keys = sum(len(each.slots) for each in moves), sum(each.keys or 0 for each in moves)
    plan = [step for step in steps if step]
    if not as_json:
        numbered = [f"{number:>3}  {step}" for number, step in enumerate(plan, 1)]
        total = f"     in all {count(slots, 'slot')}, {count(keys, 'key')}"
        say("\n".join([title, *numbered, *[total] * bool(moves), *risks]), err=not dry_run)
    elif dry_run:
        moved = {"slots": slots, "keys": keys}
        say(json_output.text({"title": title, "plan": plan, "risks": risks, "done": False, **moved}))


def may_begin(
    opts: ChangeOptions,
    title: str,
    steps: Iterable[str],
    risks: Sequence[str] = (),
    moves: Sequence[Move] = (),
) -> bool:
    run(lambda: require_lockable(opts.location), has_sequel=True)
    return agree(title, steps, risks, dry_run=opts.dry_run, yes=opts.yes, as_json=opts.as_json, moves=moves)


def run_stages(opts: ChangeOptions, stages: Sequence[Stage]) -> list[str]:
    """Returns the notes. A verb must leave out the stages that an earlier run has done. Raises CtlError."""
    with progress_with_notes(quiet=opts.as_json) as (on_event, notes):
        for stage in stages:
            opts = refreshed(opts)
            try:
                if (change := planned(opts, stage(opts))).steps:
                    run(
                        partial(run_change, opts.location, change, on_event),
                        has_sequel=stage is not stages[-1],
                    )
            except KeyboardInterrupt:
                raise StoppedByUserError("interrupted", "Repeat the command to finish it.") from None
            except CtlError as error:
                again = "" if stage is stages[-1] and "resume" in error.hint else "Then repeat the command."
                raise CtlError(error.text, f"{error.hint} {again}".strip(), status=error.status) from error
    return notes


def refreshed(opts: ChangeOptions) -> ChangeOptions:
    """With the nodes that have been started since."""
    return replace(opts, where=reloaded(opts.where))


def reloaded(where: ClusterTarget) -> ClusterTarget:
    """With the cluster's record as it is now. Raises CtlError."""
    if where.deployed is not None:
        return replace(where, deployed=where.deployed.current())
    return replace(where, local=where.local and load(where.local.directory))


def report(opts: ChangeOptions, title: str, notes: Sequence[str]) -> None:
    snapshot = run(opts.location.look)
    if opts.as_json:
        say(json_output.text({"title": title, "done": True, "notes": notes, **json_output.cluster(snapshot)}))
    else:
        print_status(stdout(), snapshot)
