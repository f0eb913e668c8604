"""Interrupted changes: `resume` and `rollback` act on them, `status` and `check` report them."""

from dataclasses import replace
from typing import TYPE_CHECKING

from ctl.changes.execute.journal.journal import UnfinishedChange, at_work, involving, journals_of, unfinished
from ctl.core.commands.common import run
from ctl.core.render import json_output
from ctl.core.render.console import say
from ctl.errors import CtlError, UnreachableError
from ctl.health.plan.findings.finding import Finding
from ctl.health.plan.findings.unfinished import begun, left_open
from ctl.local.execute.cluster import LocalCluster
from ctl.snapshot import ClusterSnapshot
from ctl.text import listed

if TYPE_CHECKING:
    from ctl.changes.commands.change import (
        ChangeOptions,  # loads all code for changes; `status` and `check` need none
    )
    from ctl.changes.plan.change import Change


def with_journal_passwords(opts: ChangeOptions) -> ChangeOptions:
    """Adds the passwords that an unfinished change may have left on this cluster's nodes. Raises CtlError."""
    from ctl.access.execute.default_user import login_during  # as above

    where, local = opts.where, opts.where.local
    node_ids = {*map(local.node_id, local.nodes)} if local else run(opts.location.look).identities
    steps = [step for each in involving(opts.location.journals, node_ids) for step in each.change.steps]
    return replace(opts, where=replace(where, credentials=login_during(steps, where.credentials)))


def find_unfinished(opts: ChangeOptions) -> UnfinishedChange | None:
    """Finds the change in the journals, or else from open slots; None if there is none. Raises CtlError."""
    from ctl.changes.execute.change import leftover  # as above

    snapshot = run(opts.location.look)
    found = sorted(unfinished(opts.location.journals, snapshot), key=lambda each: each.rests)
    if opts.journal is not None:
        found = [each for each in found if each.path and each.path.name == opts.journal]
        if not found:
            raise CtlError(f"this cluster has no journal {opts.journal}", "Its change may be finished.")
    if found:
        return found[0]
    silent = [member.name for member in snapshot.primaries if not member.reachable]
    if silent and not (opts.has_sentinels or opts.as_json):
        say(f"ctl: {listed(silent, 'does')} not answer, and may have open slots", err=True)
    return leftover(snapshot)


def outgrown_limits(opts: ChangeOptions, change: Change, *, backward: bool) -> tuple[str, ...]:
    """A sentence for each node that is above the maxmemory which it would get now. Raises CtlError."""
    from ctl.changes.plan.change import Configure
    from ctl.settings.execute import with_newcomers  # as above
    from ctl.settings.plan import memory_risks

    risks: list[str] = []
    for step in change.steps:
        if isinstance(step, Configure) and step.values.keys() & {"maxmemory", "maxmemory-policy"}:
            snapshot = run(opts.location.look)
            if silent := [member.name for member in snapshot.members if not member.reachable]:
                hint = "Try again when all nodes do. `ctl cluster fix --forget` removes a lost one."
                raise UnreachableError(f"{listed(silent, 'does')} not answer", hint)
            before = with_newcomers(step, change.roster, snapshot).before
            for view in snapshot.views:
                values = before.get(view.myself.node_id, {}) if backward else step.values
                risks += memory_risks(ClusterSnapshot((view,), {}), values)
    return tuple(risks)


def unfinished_findings(local: LocalCluster | None, snapshot: ClusterSnapshot) -> list[Finding]:
    """Findings for changes with a journal on this machine, or for open slots if there is no journal."""
    found = unfinished(journals_of(local), snapshot)
    findings = [
        begun(each.change, snapshot.program, under_way=at_work(each), rests=each.rests) for each in found
    ]
    return findings or left_open(snapshot)


def nothing_unfinished(opts: ChangeOptions) -> None:
    if opts.as_json:
        say(json_output.text({"done": False, "title": "nothing is unfinished"}))
    else:
        open_slots = "" if opts.has_sentinels else ", and no slot is open on the nodes that answer"
        say(f"nothing is unfinished: there is no journal{open_slots}")
