"""Shared by verbs that change a cluster: plan → show → confirm → run → outcome, and their options."""

import json
import os
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any, ClassVar, TypeVar

import click

from ctl.changes.execute.change import (
    ChangeResult,
    ChangeTarget,
    check_may_begin,
    require_lockable,
    run_change,
)
from ctl.changes.execute.journal.deployment import Deployment
from ctl.changes.execute.journal.journal import at_work, unfinished
from ctl.changes.execute.only_copy import require_other_copies
from ctl.changes.plan.change import Change, Leave, Move, Roster, Step
from ctl.changes.plan.change_file import to_json
from ctl.changes.render.change import done_line, outcome_line, plan_document, print_plan
from ctl.changes.render.change_page import change_page
from ctl.core.commands.common import (
    ClusterTarget,
    SharedOption,
    confirm,
    json_option,
    run,
    target,
    target_options,
    yes_option,
)
from ctl.core.commands.durations import Duration
from ctl.core.commands.report_files import html_option, require_writable, write_pages
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.full_disks import changes_topology, require_surviving_copies
from ctl.core.execute.read.gather import require_own_addresses
from ctl.core.render import json_output
from ctl.core.render.console import say, stderr, stdout
from ctl.core.render.formatting import duration, plural, write_outcome
from ctl.core.render.program_name import as_typed
from ctl.core.render.progress import progress_with_notes
from ctl.errors import CtlError
from ctl.machines.execute.nodes import update_services
from ctl.repair.execute.fix import apply_repairs
from ctl.roles.commands.successors import replica_comparison
from ctl.roles.execute.durable import required_replicas
from ctl.roles.plan.durable import require_writable_targets, write_risks
from ctl.roles.plan.records import after_moves
from ctl.roles.plan.voters import voter_risks
from ctl.slots.execute.capacity import find_shortages
from ctl.slots.execute.estimate import costs_of
from ctl.slots.execute.receivers import require_working_aofs
from ctl.slots.execute.targets import require_clear_targets
from ctl.slots.plan.capacity import policy_risks, require_no_shortages, shortage_risks
from ctl.slots.plan.moves import risks_of
from ctl.slots.plan.one_shard import require_slots_stay
from ctl.slots.plan.progress import ChangeEvent, MoveProgress, OnChangeEvent
from ctl.slots.plan.unsharded import require_able_holders
from ctl.snapshot import FEW_NODES, ClusterSnapshot
from node.base.files import PRIVATE, replace_file

NEW_PASSWORD = "SHOAL_NEW_PASSWORD"  # not stored in plans, so `apply`, `resume` and `rollback` may need it
Decorated = TypeVar("Decorated", bound=Callable[..., object])
Planner = Callable[[Fleet, ClusterSnapshot], Awaitable[Change]]


@dataclass(frozen=True, slots=True)
class ChangeOptions:
    """Settings that apply to any kind of change."""

    program: ClassVar[str] = Deployment.program
    has_sentinels: ClassVar[bool] = False

    where: ClusterTarget
    dry_run: bool
    out: Path | None
    timeout_s: float
    atomic: bool
    yes: bool
    as_json: bool
    html: Path | None
    secrets: tuple[str, ...] = ()
    connect: Callable[[], Deployment] | None = None
    ignore_maxmemory: bool = False
    journal: str | None = None
    accept_data: bool = False

    @classmethod
    def of(cls, options: dict[str, Any]) -> ChangeOptions:
        """Reads `change_options`. Raises UsageError if there is no cluster."""
        where = target(options["addr"], options["directory"], options["user"], options["password"])
        return cls._of(options, where, None)

    @classmethod
    def _of(
        cls, options: dict[str, Any], where: ClusterTarget, connect: Callable[[], Deployment] | None
    ) -> ChangeOptions:
        return cls(
            where,
            options.get("dry_run", False),
            options.get("out"),
            options["timeout"],
            not options.get("no_atomic"),
            options["yes"],
            options["as_json"],
            options.get("html"),
            tuple(filter(None, [os.environ.get(NEW_PASSWORD)])),
            connect,
            options.get("ignore_maxmemory", False),
            options.get("journal"),
            options.get("accept_data", False),
        )

    def document(self, snapshot: ClusterSnapshot) -> dict[str, json_output.Json]:
        """Describes the changed nodes for --json."""
        return json_output.cluster(snapshot)

    @property
    def location(self) -> ChangeTarget:
        where = self.where
        return ChangeTarget(
            seeds=where.seeds,
            credentials=where.credentials,
            local=where.local,
            timeout_s=self.timeout_s,
            atomic=self.atomic,
            secrets=self.secrets,
            connect=self.connect,
            ignore_maxmemory=self.ignore_maxmemory,
            compare=replica_comparison(),
            accept_data=self.accept_data,
            deployed=where.deployed,
        )


def change_options[Decorated: Callable[..., object]](function: Decorated) -> Decorated:
    """Adds --dry-run, --out and the `run_options`."""
    return plan_options(run_options(function))


def dry_run_option[Decorated: Callable[..., object]](function: Decorated) -> Decorated:
    return click.option("--dry-run", is_flag=True, help="Show what would be done.")(function)


def stage_options[Decorated: Callable[..., object]](function: Decorated) -> Decorated:
    """For a verb of several changes, which has no plan to save."""
    timeout = timeout_option("Time for each step, except moving slots.")
    return dry_run_option(timeout(target_options(yes_option(json_option(function)))))


def plan_options[Decorated: Callable[..., object]](function: Decorated) -> Decorated:
    dry = click.option("--dry-run", is_flag=True, help="Show what would be done and what it costs.")
    path = click.Path(path_type=Path, dir_okay=False)
    text = "Write the plan to a file for `apply`; run nothing."
    return dry(click.option("--out", cls=SharedOption, type=path, help=text)(function))


def journal_option[Decorated: Callable[..., object]](function: Decorated) -> Decorated:
    text = "File name of the change's journal, if several are unfinished."
    return click.option("--journal", metavar="NAME", help=text)(function)


def accept_data_option[Decorated: Callable[..., object]](function: Decorated) -> Decorated:
    text = "After an upgrade has stopped for missing data, go on with what that node has now."
    return click.option("--accept-data", is_flag=True, help=text)(function)


def timeout_option(help_text: str) -> Callable[[Decorated], Decorated]:
    return click.option(
        "--timeout", cls=SharedOption, default="60s", type=Duration(0.1), show_default=True, help=help_text
    )


def run_options[Decorated: Callable[..., object]](function: Decorated) -> Decorated:
    """Adds --timeout, --html, --yes, --json and the options that select the cluster."""
    timeout = timeout_option("Time for each step, except moving slots.")
    by_migrate = click.option(
        "--no-atomic",
        cls=SharedOption,
        is_flag=True,
        help="Move keys with MIGRATE even if the nodes support atomic slot migration.",
    )
    return timeout(by_migrate(html_option(target_options(yes_option(json_option(function))))))


def without_outsiders(opts: ChangeOptions) -> ChangeOptions:
    return replace(opts, where=opts.where.without_outsiders(run(opts.location.look)))


def make_change(opts: ChangeOptions, planner: Planner) -> None:
    """Plans the change against the live cluster and proposes it. Raises CtlError."""
    propose(opts, planned(opts, planner))


def planned(opts: ChangeOptions, planner: Planner) -> Change:
    async def plan() -> Change:
        async with opts.location.deployment() as deployment:
            snapshot = await deployment.look(opts.where.seeds)
            require_own_addresses(snapshot.members)
            return await planner(deployment.fleet, snapshot)

    return run(plan, has_sequel=True)


def propose(opts: ChangeOptions, change: Change) -> None:
    """Shows the change, asks for confirmation, and carries it out. Raises CtlError."""
    if not change.steps:
        if opts.out is not None and os.path.isfile(opts.out):  # or `apply` would run an older plan
            write_plan(opts.out, change)
        _nothing(change, as_json=opts.as_json)
    elif opts.dry_run or opts.out is not None:
        if opts.dry_run:
            run(lambda: require_lockable(opts.location, change))
            require_may_begin(change, opts)
            if change.restarts:
                change = _with_compared_replicas(change, opts)
        _show_only(change, opts)
    else:
        ask_and_run(change, opts)


def _with_compared_replicas(change: Change, opts: ChangeOptions) -> Change:
    where = opts.location
    snapshot = run(where.look)
    with progress_with_notes(quiet=opts.as_json) as (on_event, notes):
        run(lambda: where.require_successors(snapshot, change.steps, on_event, dry_run=True))
    return replace(change, risks=(*change.risks, *notes)) if opts.as_json else change


def require_may_begin(change: Change, opts: ChangeOptions) -> None:
    """Raises CtlError if the plan is outdated, or another change must be finished first."""
    snapshot = run(opts.location.look)
    require_own_addresses(snapshot.members)
    # The lock rejects a change that is still running, and can name who runs it.
    stopped = [each for each in unfinished(opts.location.journals, snapshot) if not at_work(each)]
    check_may_begin(change, snapshot, stopped)


def ask_and_run(change: Change, opts: ChangeOptions) -> None:
    """Checks that the change may start before asking for confirmation, then runs it. Raises CtlError."""
    require_may_begin(change, opts)
    if not opts.as_json:
        print_plan(stderr(), change, brief="dry_run" in click.get_current_context().params)
    confirm("Do this?", yes=opts.yes, as_json=opts.as_json)
    runner = apply_repairs if change.verb == "fix" else run_change
    run_and_report(opts, lambda on_event: runner(opts.location, change, on_event))


async def build(
    fleet: Fleet, snapshot: ClusterSnapshot, verb: str, title: str, steps: tuple[Step, ...], *risks: str
) -> Change:
    """Builds a change from `steps`, with a cost estimate for each move. Raises CtlError, also if a node has
    too little memory for what it would get.
    """
    require_slots_stay(snapshot, steps)
    require_able_holders(snapshot, steps)
    if changes_topology(steps):
        await require_surviving_copies(fleet, snapshot, steps)
    await require_other_copies(fleet, snapshot, steps)
    moves = [step for step in steps if isinstance(step, Move)]
    if not any(isinstance(step, Leave) for step in steps):
        steps += after_moves(snapshot, moves)
    required = await required_replicas(fleet, snapshot)
    require_writable_targets(snapshot, moves, required)
    require_working_aofs(snapshot, moves)
    risks = (*write_risks(snapshot, steps, required), *risks, *voter_risks(snapshot, steps))
    risks += tuple(policy_risks(snapshot, moves))
    costs = await costs_of(fleet, snapshot, moves)
    priced = iter(costs.moves)
    steps = tuple(next(priced) if isinstance(step, Move) else step for step in steps)
    options = click.get_current_context().params
    shortages = await find_shortages(fleet, snapshot, steps)
    if not options.get("ignore_maxmemory"):
        require_no_shortages(snapshot, shortages)
    atomic = costs.atomic and not options.get("no_atomic")
    if atomic:
        await require_clear_targets(fleet, snapshot, moves)
    risks = (*risks_of(snapshot, moves, atomic=atomic), *shortage_risks(shortages), *risks)
    return Change(verb, title, Roster.of(snapshot), steps, risks, atomic=not options.get("no_atomic"))


def _nothing(change: Change, *, as_json: bool) -> None:
    if as_json:
        say(json_output.text({**plan_document(change), "done": False}))
    else:
        say(f"nothing to do: {change.title}")


def _show_only(change: Change, opts: ChangeOptions) -> None:
    if opts.out is not None:
        write_plan(opts.out, change)
    if opts.as_json:
        written = str(opts.out) if opts.out is not None else None
        say(json_output.text({**plan_document(change), "done": False, "out": written}))
        return
    print_plan(stdout(), change)
    if opts.out is not None:
        say(as_typed(f"written to {opts.out}; run it with `{opts.program} apply {opts.out}`"))


def write_plan(path: Path, change: Change) -> None:
    """Writes the plan atomically. The file is private, since a plan may contain a password.

    A device, a pipe or a link, such as /dev/stdout, is written through instead of being replaced.
    """
    data = (json.dumps(to_json(change), indent=1) + "\n").encode()
    try:
        if path.is_symlink() or (path.exists() and not path.is_file()):
            with open(path, "wb", opener=partial(os.open, mode=PRIVATE)) as file:
                if path.is_file():
                    os.fchmod(file.fileno(), PRIVATE)
                file.write(data)
        else:
            replace_file(path, data, mode=PRIVATE)
    except OSError as error:
        raise CtlError(f"cannot write {path}: {error.strerror}", "Nothing was done.") from error


def run_and_report(opts: ChangeOptions, running: Callable[[OnChangeEvent], Awaitable[ChangeResult]]) -> None:
    """Runs the change and shows the outcome. Raises CtlError."""
    reports: list[MoveProgress] = []
    if opts.html is not None:
        require_writable([opts.html])
    with progress_with_notes(quiet=opts.as_json) as (on_event, notes):

        def record(event: ChangeEvent) -> None:
            if isinstance(event, MoveProgress):
                reports.append(event)
            on_event(event)

        result = run(lambda: running(record))
    if (deployed := opts.where.deployed) and deployed.password != deployed.current().password:
        run(lambda: update_services(deployed))
    if opts.html is not None:
        text = change_page(result.change, result.direction, result.snapshot, result.took_ms, reports)
        write_pages({opts.html: text}, quiet=opts.as_json)
    if opts.as_json:
        say(json_output.text({**_document(result), **opts.document(result.snapshot), "notes": notes}))
        return
    change = result.change
    done = "undone: " if result.direction == "rolled back" else ""
    if change.moves:
        say(
            done
            + outcome_line(
                slots=result.slots,
                keys=result.keys,
                size_bytes=result.size_bytes,
                atomic_slots=result.atomic_slots,
                pause_ms=result.longest_pause_ms,
                took_ms=result.took_ms,
            )
        )
    elif change.restarts:
        upgraded = [(each["node"], f"{each['before']} → {each['after']}") for each in _upgraded(result)]
        if len(upgraded) > FEW_NODES:
            upgraded = [(plural(n, "node"), how) for how, n in Counter(how for _, how in upgraded).items()]
        for nodes, how in upgraded:
            say(f"{nodes}  {how}")
        if result.writes_refused_ms is not None:
            outcome = write_outcome(result.write_errors)
            say(f"writes {outcome} for at most {duration(result.writes_refused_ms)}")
    if change.verb == "remove-node" or not (change.moves or change.restarts):
        say(done + change.title if done else done_line(change))
    if (left := len(result.snapshot.views)) > 1 and not opts.has_sentinels:
        say(f"all {left} nodes agree on the slot map")


def _upgraded(result: ChangeResult) -> list[dict[str, json_output.Json]]:
    """The server version of each restarted node, before and after."""
    now = {member.node_id: member.server for member in result.snapshot.members}
    name = result.change.roster.name
    return [
        {"node": name(node), "id": node, "before": before, "after": now.get(node, "")}
        for node, before in result.former.items()
    ]


def _document(result: ChangeResult) -> dict[str, json_output.Json]:
    more: dict[str, json_output.Json] = {}
    if result.change.restarts:
        more = {
            "upgraded": _upgraded(result),
            "writes_refused_ms": result.writes_refused_ms or 0,
            "write_errors": list(result.write_errors),
        }
    return {
        **more,
        "verb": result.change.verb,
        "title": result.change.title,
        "done": True,
        "direction": result.direction,
        "risks": list(result.change.risks),
        "plan": plan_document(result.change)["plan"],
        "slots": result.slots,
        "keys": result.keys,
        "bytes": result.size_bytes,
        "atomic_slots": result.atomic_slots,
        "longest_pause_ms": result.longest_pause_ms,
        "took_ms": result.took_ms,
    }
