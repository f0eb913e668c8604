"""`ctl cluster failover`"""

from pathlib import Path

import click

from ctl.changes.commands.change import dry_run_option
from ctl.changes.commands.stages import agree
from ctl.changes.plan.only_copy import require_filled
from ctl.core.commands.addresses import node_name
from ctl.core.commands.common import (
    Addresses,
    ClusterTarget,
    Verb,
    confirm,
    json_option,
    look,
    run,
    target,
    target_options,
    yes_option,
)
from ctl.core.commands.durations import Duration
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.full_disks import require_surviving_copies
from ctl.core.execute.read.gather import require_own_addresses
from ctl.core.plan.clocks import takeover_risk
from ctl.core.plan.proxy import MAY_SPLIT, may_split_transactions
from ctl.core.plan.steps import OnEvent, StageStarted, Waiting
from ctl.core.render import json_output
from ctl.core.render.console import say, stderr
from ctl.core.render.formatting import duration, write_outcome
from ctl.core.render.progress import progress, progress_with_notes
from ctl.core.render.terminal import warn
from ctl.errors import CtlError, UsageError
from ctl.health.plan.findings.streams import has_skipped
from ctl.roles.commands.successors import replica_comparison
from ctl.roles.execute.failover import FailoverReport, run_failover
from ctl.roles.execute.successors import SuccessorCheck
from ctl.roles.plan.failover import (
    Failover,
    Mode,
    after_override,
    already_promoted,
    lacking,
    majority_remedy,
    newer_elsewhere,
    plan_failover,
    possible_loss,
    require_complete,
)
from ctl.roles.plan.voters import FORCE_WARNING, lost_majority, voter_risks, voter_steps
from ctl.slots.plan.capacity import eviction_risk
from ctl.snapshot import ClusterSnapshot, Member


@click.command("failover", cls=Verb, example="ctl cluster failover 7003")
@click.argument("node", type=node_name)
@click.option(
    "--force", is_flag=True, help="Elect without the primary; writes that it has not sent are lost."
)
@click.option("--takeover", is_flag=True, help="Promote without a vote, if the majority is lost.")
@click.option("--timeout", default="30s", type=Duration(0.1), show_default=True, help="How long to wait.")
@dry_run_option
@target_options
@yes_option
@json_option
def command(
    node: str,
    force: bool,
    takeover: bool,
    timeout: float,
    dry_run: bool,
    addr: Addresses | None,
    directory: Path,
    user: str | None,
    password: str | None,
    yes: bool,
    as_json: bool,
) -> None:
    """Promote a replica and measure the interruption.

    NODE is the replica to promote: an address, a port, an ID or an ID prefix. If NODE is a primary, its most
    up-to-date replica is promoted. Without options the primary agrees first, and no write is lost. --force
    and --takeover may lose writes, and ask for a confirmation; they do nothing if NODE has already replaced
    a primary that is still down. If most named voters are lost, --takeover also replaces them.
    """
    if force and takeover:
        raise UsageError("--force and --takeover are mutually exclusive", "Give only one of them.")
    mode: Mode = "force" if force else "takeover" if takeover else "graceful"
    where = target(addr, directory, user, password)

    snapshot = run(lambda: look(where))
    if (members := where.without_outsiders(snapshot)) is not where:
        where, snapshot = members, run(lambda: look(members))
    require_own_addresses(snapshot.members)
    if mode != "graceful" and (promoted := already_promoted(snapshot, node)):
        if snapshot.voter_set.is_named:
            _require_serving(snapshot, promoted)
        if as_json:
            say(json_output.text(_document(mode, promoted, None, FailoverReport(0, 0, None))))
        else:
            say(f"nothing to do: {promoted.name} is already a primary")
        return
    planned, notes = plan_failover(snapshot, node, mode), list[str]()
    if planned.voters is not None and not as_json:
        risks = voter_risks(snapshot, voter_steps(snapshot, planned.voters))
        for text in (f"{lost_majority(snapshot)}, so the voters are replaced too.", FORCE_WARNING, *risks):
            warn(stderr(), text)
    run(lambda: _require_writable_disks(where, snapshot))
    if mode == "graceful":
        require_complete(snapshot, planned.replica.node_id)
    if dry_run:
        _show_plan(planned, snapshot, as_json=as_json)
        return
    if mode == "graceful":
        notes = _compare(where, snapshot, planned, timeout, as_json=as_json)
        require_complete(run(lambda: look(where)), planned.replica.node_id)  # that may have taken minutes
    else:
        is_durable = planned.replica.view and planned.replica.view.wants_record
        is_outdated = planned.replica.link_state != "up" and newer_elsewhere(snapshot, planned.replica)
        if not as_json and (is_durable or is_outdated):
            warn(stderr(), f"{planned.replica.name}: {possible_loss(snapshot, planned.replica)}")
        if not as_json and may_split_transactions(snapshot):
            warn(stderr(), MAY_SPLIT)
        if has_skipped(planned.replica):
            warn(stderr(), f"{lacking(snapshot, planned.replica.node_id)}. Those writes are lost.")
        if skewed := takeover_risk(snapshot, [planned.replica], planned.primary):
            warn(stderr(), skewed)
        if evicted := eviction_risk(planned.replica, planned.primary):
            warn(stderr(), f"{evicted}.")
        question = f"Promote {planned.replica.name} {_in_place_of(planned)}? Writes may be lost."
        confirm(question, yes=yes, as_json=as_json)
        now = snapshot if yes and planned.voters is None else run(lambda: look(where))
        _require_same_shard(planned, now)
        if planned.voters is not None and not lost_majority(now):
            raise CtlError(
                "a majority of the voters is back, so nothing was done", "See `ctl cluster check`."
            )
    with progress(quiet=as_json) as on_event:
        report = run(lambda: _carry_out(where.fleet(), planned, snapshot, on_event, timeout))
    if planned.stays_down:
        _require_serving(run(lambda: look(where)), planned.replica, overridden=planned.voters is not None)
    _show(planned, report, notes, as_json=as_json)


def _show_plan(planned: Failover, snapshot: ClusterSnapshot, *, as_json: bool) -> None:
    new, old, is_graceful = planned.replica.name, planned.primary.name, planned.mode == "graceful"
    steps = [f"pause writes on {old} until {new} has them all" * is_graceful, f"promote {new}"]
    risks = [] if is_graceful else [possible_loss(snapshot, planned.replica)]
    agree(f"promote {new} {_in_place_of(planned)}", steps, risks, dry_run=True, yes=False, as_json=as_json)


async def _require_writable_disks(where: ClusterTarget, snapshot: ClusterSnapshot) -> None:
    async with where.fleet() as fleet:
        await require_surviving_copies(fleet, snapshot)


def _compare(
    where: ClusterTarget, snapshot: ClusterSnapshot, planned: Failover, timeout_s: float, *, as_json: bool
) -> list[str]:
    """Returns notes on what was not compared. Raises CtlError if the replica lacks data."""
    with progress_with_notes(quiet=as_json) as (on_event, notes):
        check = SuccessorCheck(replica_comparison(), where.credentials, timeout_s, on_event)
        run(lambda: check.require(snapshot, [planned.replica]))
    return notes


def _require_same_shard(planned: Failover, now: ClusterSnapshot) -> None:
    """Raises CtlError if another replica was elected during the prompt, or this one restarted empty."""
    replica = now.member(planned.replica.node_id)
    if replica and (primary := now.member(replica.line.primary_id or "")):
        if primary.node_id != planned.primary.node_id:
            raise CtlError(f"{primary.name} has taken over meanwhile, so nothing was done")
        require_filled(now, replica, primary)


def _in_place_of(planned: Failover) -> str:
    return "again" if planned.replica is planned.primary else f"in place of {planned.primary.name}"


def _require_serving(snapshot: ClusterSnapshot, promoted: Member, *, overridden: bool = False) -> None:
    if lost := lost_majority(snapshot):
        raise CtlError(
            f"{promoted.name} is a primary now, but the cluster is still down: {lost}",
            after_override(snapshot) if overridden else majority_remedy(snapshot),
        )


async def _carry_out(
    fleet: Fleet, planned: Failover, snapshot: ClusterSnapshot, on_event: OnEvent, timeout_s: float
) -> FailoverReport:
    on_event(StageStarted(f"promote {planned.replica.name}"))
    observers = [view.address for view in snapshot.views]
    async with fleet:
        return await run_failover(
            planned, fleet, observers, lambda step: on_event(Waiting(step)), timeout_s=timeout_s
        )


def _document(
    mode: Mode, promoted: Member, former: Member | None, report: FailoverReport, *notes: str
) -> dict[str, json_output.Json]:
    return {
        "mode": mode,
        "promoted": promoted.name,
        "promoted_id": promoted.node_id,
        "in_place_of": former.name if former else None,
        "promoted_ms": report.promoted_ms,
        "settled_ms": report.settled_ms,
        "writes_refused_ms": report.writes_refused_ms,
        "write_errors": list(report.write_errors),
        "notes": [*notes],
    }


def _show(planned: Failover, report: FailoverReport, notes: list[str], *, as_json: bool) -> None:
    if as_json:
        say(json_output.text(_document(planned.mode, planned.replica, planned.primary, report, *notes)))
        return
    say(f"{planned.replica.name} is primary {_in_place_of(planned)}")
    if report.writes_refused_ms is not None:
        outcome = write_outcome(report.write_errors)
        say(f"writes to its slots {outcome} for {duration(report.writes_refused_ms)}")
    say(f"promoted after {duration(report.promoted_ms)}, all agree after {duration(report.settled_ms)}")
