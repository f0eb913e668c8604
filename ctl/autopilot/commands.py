"""`ctl cluster autopilot`"""

import os
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import click

from ctl.autopilot import render
from ctl.autopilot.execute.local_nodes import creation_texts, new_cluster
from ctl.autopilot.execute.loop import Autopilot
from ctl.autopilot.execute.observer import Observer, snapshot_of
from ctl.autopilot.execute.preview import preview
from ctl.autopilot.execute.spec_source import SpecFile
from ctl.autopilot.plan.decision import Act, Blocked, Decision, Settled
from ctl.autopilot.plan.log import Entry
from ctl.autopilot.plan.spec import Spec
from ctl.autopilot.plan.spec_file import GRACE_PERIOD_MAX_S
from ctl.changes.execute.change import ChangeTarget
from ctl.changes.execute.journal.autopilot_status import pause, unpause
from ctl.changes.execute.journal.journal import AUTOPILOT
from ctl.changes.plan.change import Change, Roster
from ctl.core.commands.common import (
    ENDS,
    Addresses,
    Verb,
    confirm,
    credentials,
    is_typed,
    json_option,
    run,
    seeds_of,
    target,
    target_options,
    yes_option,
)
from ctl.core.commands.durations import Duration
from ctl.core.execute.connect.fleet import DEFAULT_TIMEOUT_S, Fleet
from ctl.core.execute.read.gather import gather, require_joined
from ctl.core.render import json_output
from ctl.core.render.console import say, stderr, stdout
from ctl.errors import EXIT_FAILED, CtlError, StoppedByUserError, UsageError
from ctl.local.execute.cluster import load
from ctl.pin import Pin
from ctl.roles.commands.successors import replica_comparison
from ctl.text import json_text

MODES = ("dry_run", "once", "pause", "resume")


@click.command("autopilot", cls=Verb, example="ctl cluster autopilot shape.toml --dry-run")
@click.argument("file", type=click.Path(path_type=Path, readable=False), required=False)
@click.option("--dry-run", is_flag=True, help="Show what would be done; exit 1 if that ends blocked.")
@click.option("--once", is_flag=True, help="Stop when the cluster is settled; exit 1 if blocked or paused.")
@click.option("--pause", is_flag=True, help="Keep all autopilots of this cluster from acting.")
@click.option("--resume", is_flag=True, help="End a pause.")
@click.option(
    "--grace-period",
    type=Duration(0, GRACE_PERIOD_MAX_S),
    help="Time before a failed node is replaced.  [default: the file's, or 60s]",
)
@click.option(
    "--timeout",
    default="60s",
    type=Duration(0.1),
    show_default=True,
    help="Time for each step, except syncs and slot moves.",
)
@target_options
@yes_option
@json_option
def command(file: Path | None, grace_period: float | None, yes: bool, as_json: bool, **options: Any) -> None:
    """Keep a cluster in its declared shape, unattended.

    Forms the cluster, replaces lost nodes, grows and shrinks it, and spreads its primaries over zones. It
    never forces a failover or discards keys. It runs until Ctrl-C or SIGTERM.

    FILE is TOML, with the keys shards, replicas, nodes, witnesses, grace-period and rebalance. It is read
    again when it changes. Its nodes override SHOAL_ADDR. Without FILE, the cluster keeps its present shape.
    """
    modes = [f"--{mode.replace('_', '-')}" for mode in MODES if options[mode]]
    if len(modes) > 1:
        raise UsageError(f"{modes[0]} and {modes[1]} are mutually exclusive", "Give only one of them.")
    if file and not file.exists() and ":" in str(file):
        raise UsageError("the argument must be a file, not an address", "Select a cluster with --addr.")
    source = SpecFile(file, grace_period) if file else None
    spec = source.spec if source else Spec() if grace_period is None else Spec(grace_period_s=grace_period)
    is_pausing = options["pause"] or options["resume"]
    where, create_in = _locate(spec, options, may_create=not is_pausing)
    where = replace(where, compare=replica_comparison())
    pin = Pin()  # also for the file's nodes, which are no seeds

    def autopilot(on_entry: Callable[[Entry], None]) -> Autopilot:
        return Autopilot(where, source or spec, on_entry, create_in=create_in, pin=pin)

    if is_pausing:
        _set_paused(where, spec, paused=options["pause"], as_json=as_json)
    elif options["dry_run"]:
        _show(_plan(where, spec, create_in, pin), as_json=as_json)
    else:
        if not yes:
            _ask(_plan(where, spec, create_in, pin), once=options["once"], as_json=as_json)
        (_converge if options["once"] else _keep_running)(autopilot, as_json=as_json)


def _locate(spec: Spec, options: dict[str, Any], *, may_create: bool) -> tuple[ChangeTarget, Path | None]:
    """The cluster, and its directory if it is local and has yet to be created. Raises UsageError."""
    addr, directory, user, password = (options[name] for name in ("addr", "directory", "user", "password"))
    is_exported = os.environ.get("SHOAL_ADDR") or os.environ.get("SHOAL_DIR")
    if spec.has_empty_pool and is_exported and not (is_typed("addr") or is_typed("directory")):
        hint = "List them, or give --addr or --dir if it is meant for the cluster of SHOAL_ADDR or SHOAL_DIR."
        raise UsageError("the file's list of nodes is empty", hint)
    if spec.nodes and not is_typed("addr"):
        addr = _listed_in(spec, seeds_of(addr))
    if not seeds_of(addr):
        unknown = ChangeTarget((), credentials(user, password), None, options["timeout"])
        if spec.nodes and not is_typed("directory"):
            return unknown, None
        if may_create and not spec.nodes and load(directory) is None:
            return unknown, new_cluster(directory, spec, unknown.credentials).directory
    found = target(addr, directory, user, password)
    return ChangeTarget(found.seeds, found.credentials, found.local, options["timeout"]), None


def _listed_in(spec: Spec, exported: Addresses) -> Addresses:
    """The file's nodes override the environment, as --dir does. An address in both keeps its URL's login."""
    kept = tuple(address for address in exported if address in spec.nodes)
    if exported and not kept:
        say("SHOAL_ADDR is ignored, because the file lists its own nodes. --addr adds others.", err=True)
    return kept


def _plan(where: ChangeTarget, spec: Spec, create_in: Path | None, pin: Pin) -> list[Decision]:
    if create_in is None:
        return run(lambda: preview(where, spec, pin))
    title, reason = creation_texts(new_cluster(create_in, spec, where.credentials))
    return [Act(Change(AUTOPILOT, title, Roster(()), ()), reason)]


def _show(plan: list[Decision], *, as_json: bool) -> None:
    if as_json:
        say(json_output.text({"done": False, "plan": [render.decision_document(each) for each in plan]}))
    else:
        render.print_decisions(stdout(), plan)
    if isinstance(plan[-1], Blocked):
        click.get_current_context().exit(EXIT_FAILED)


def _ask(plan: list[Decision], *, once: bool, as_json: bool) -> None:
    """Returns if the operator agrees. With `once` and nothing to do, it ends the verb without a question."""
    match plan:
        case [Blocked(reason, hint)] if once:
            raise CtlError(reason, hint)
        case [Settled(summary)] if once:
            say(_outcome(summary, []) if as_json else f"nothing to do: {summary}")
            click.get_current_context().exit()
    if not as_json:
        render.print_decisions(stderr(), plan)
    question = "Do this?" if once else "Start the autopilot? It will change the cluster without asking again."
    confirm(question, yes=False, as_json=as_json)


def _converge(autopilot: Callable[[Callable[[Entry], None]], Autopilot], *, as_json: bool) -> None:
    entries: list[json_output.Json] = []

    def on_entry(entry: Entry) -> None:
        if as_json:
            entries.append(_document(entry))
        elif entry.kind not in ("blocked", "paused"):  # those become the verb's error
            render.print_entry(stdout(), entry, time.time())

    try:
        summary = run(autopilot(on_entry).converge, ends=ENDS)
    except KeyboardInterrupt:
        raise StoppedByUserError("interrupted", "Run the same command again to continue.") from None
    if as_json:
        say(_outcome(summary, entries))


def _keep_running(autopilot: Callable[[Callable[[Entry], None]], Autopilot], *, as_json: bool) -> None:
    def on_entry(entry: Entry) -> None:
        if as_json:
            say(json_text(_document(entry)))
        else:
            render.print_entry(stdout(), entry, time.time())

    try:
        run(autopilot(on_entry).run, ends=ENDS)
    except KeyboardInterrupt:
        on_entry(Entry("note", "the autopilot has stopped; the nodes keep running"))


def _document(entry: Entry) -> dict[str, json_output.Json]:
    return {"time": round(time.time(), 3), **render.entry_document(entry)}


def _outcome(summary: str, entries: list[json_output.Json]) -> str:
    return json_output.text({"done": True, "shape": summary, "log": entries})


def _set_paused(where: ChangeTarget, spec: Spec, *, paused: bool, as_json: bool) -> None:
    async def store() -> list[str]:
        async with Fleet(where.credentials) as fleet:
            observer = Observer(where.seeds, DEFAULT_TIMEOUT_S)
            snapshot = snapshot_of(await observer.observe(fleet, spec, where.local, facts_age_s=0))
            if not any(view.has_joined for view in snapshot.views):  # the observer leaves out silent seeds
                require_joined(await gather(fleet, where.seeds))
            return await (pause if paused else unpause)(fleet, snapshot, where.local)

    notes = run(store)
    if as_json:
        say(json_output.text({"paused": paused, "notes": [*notes]}))
        return
    say("the autopilot is paused until --resume" if paused else "the autopilot may act again")
    for note in notes:
        say(note, err=True)
