"""`ctl sentinel failover`"""

from collections.abc import Iterator, Sequence
from typing import Any

import click

from ctl.core.commands.common import Verb, confirm, json_option, run, yes_option
from ctl.core.commands.durations import Duration
from ctl.core.execute.read.gather import require_own_addresses
from ctl.core.plan.clocks import takeover_risk
from ctl.core.plan.steps import Note, OnEvent
from ctl.core.render import json_output
from ctl.core.render.console import say
from ctl.core.render.formatting import duration
from ctl.core.render.progress import progress_with_notes
from ctl.errors import EXIT_FAILED, CtlError
from ctl.local.execute.save_state import keeping_edits_in_failover
from ctl.roles.commands.successors import replica_comparison
from ctl.roles.execute.successors import SuccessorCheck
from ctl.roles.plan.failover import lacking
from ctl.sentinel.commands.common import SentinelTarget, sentinel_target, watch_options
from ctl.sentinel.commands.status import look
from ctl.sentinel.execute.failover import Promotion, best_leader, fail_over, hands_over
from ctl.sentinel.snapshot import SentinelSnapshot, address_of, flags_of
from ctl.slots.plan.capacity import eviction_risk
from ctl.snapshot import Member

PROMOTABLE_SILENCE_MS = 5000
"""Sentinels promote no replica whose last reply is older."""


@click.command("failover", cls=Verb, example="ctl sentinel failover --addr 10.0.0.1:26379")
@click.option("--timeout", default="60s", type=Duration(0.1), show_default=True, help="How long to wait.")
@watch_options
@yes_option
@json_option
def command(timeout: float, yes: bool, as_json: bool, **options: Any) -> None:
    """Promote a replica and measure the interruption.

    The sentinels choose the replica: the lowest replica-priority first, then the one with the most data. If
    the primary is up and any sentinel runs Shoal, the primary hands over and no write is lost. Without a
    hand-over, ctl warns. It asks for a confirmation if no sentinel runs Shoal, if a replica lacks
    writes or memory or its clock is ahead, or if the primary is down and a replica has not synced with it.
    """
    where = sentinel_target(options)
    snapshot = run(lambda: look(where.watch))
    primary = snapshot.primary
    risks: list[str] = []
    notes: list[str] = []
    checked: set[str] = set()

    def warn(risk: str) -> None:
        risks.append(risk)
        if not as_json:
            say(risk, err=True)

    def review(now: SentinelSnapshot, doubts: Sequence[str] = ()) -> bool:
        """Checks what is new in this look. Returns whether that took time, so that it may be outdated."""
        require_own_addresses(now.servers.members)
        new = [each for each in now.candidates if each.node_id not in checked]
        checked.update(each.node_id for each in new)
        with progress_with_notes(quiet=as_json) as (on_event, remarks):
            check = SuccessorCheck(replica_comparison(), where.watch.server_credentials, timeout, on_event)
            losses = run(lambda: _losses(now, new, check))
        notes.extend(remarks)
        found = dict(_hand_over_risks(now)) | dict.fromkeys([*losses, *doubts], True)
        unsaid = [text for text in found if text not in risks]
        for text in unsaid:
            warn(text)
        if asks := any(found[text] for text in unsaid):
            confirm(f"Replace {primary.name}?", yes=yes, as_json=as_json)
        return bool(new) or asks

    review(snapshot)
    while True:
        snapshot = run(lambda: look(where.watch))
        if snapshot.primary.address != primary.address:
            raise CtlError(f"{snapshot.primary.name} has taken over meanwhile, so nothing was done")
        if not review(snapshot, [*_hidden_candidates(snapshot)]):
            break
    with progress_with_notes(quiet=as_json) as (on_event, remarks):
        done = run(lambda: _carry_out(where, snapshot, on_event, timeout))
    notes.extend(remarks)
    if is_unexpected := not (done.is_handed_over or risks):
        warn(
            f"{primary.name} has not confirmed a hand-over, so the most recent writes may be lost. "
            f"The sentinels' user needs the command FAILOVER; see the log of {best_leader(snapshot).address}."
        )
    _show(snapshot, done, risks + notes, as_json=as_json)
    if is_unexpected and not yes:
        click.get_current_context().exit(EXIT_FAILED)


def _hand_over_risks(snapshot: SentinelSnapshot) -> Iterator[tuple[str, bool]]:
    """Warnings if the primary cannot hand over, each with whether it needs a confirmation."""
    name, leader = snapshot.primary.name, best_leader(snapshot)
    if snapshot.primary.reachable and "s_down" not in flags_of(leader.primary) and hands_over(leader):
        return
    yield f"{name} cannot hand over, so the most recent writes may be lost.", not hands_over(leader)
    for replica in snapshot.unsynced:
        doubt = f"{replica.name} has not synced with it, and may have old data or none."
        yield f"{doubt} If it is promoted, that replaces the data of {name}.", True


def _hidden_candidates(snapshot: SentinelSnapshot) -> Iterator[str]:
    """Warnings about the replicas that the leader may promote, although they do not answer ctl."""
    for each in best_leader(snapshot).replicas:
        if (
            address_of(each) in snapshot.servers.unreachable
            and not flags_of(each) & {"s_down", "disconnected"}
            and int(each["last-ok-ping-reply"]) < PROMOTABLE_SILENCE_MS
            and each["slave-priority"] != "0"
        ):
            yield f"{address_of(each)} answers the sentinels but not ctl, so it may be promoted unchecked."


async def _losses(
    snapshot: SentinelSnapshot, candidates: Sequence[Member], check: SuccessorCheck
) -> list[str]:
    """What the promotion of each candidate would lose. Sentinels can do without one that hangs."""
    found, servers = [], snapshot.servers
    for each in candidates:
        try:
            if text := lacking(servers, each.node_id) or await check.difference(servers, each):
                found.append(f"{text}. If it is promoted, those writes are lost.")
        except CtlError as error:
            found.append(f"{each.name} cannot be compared with its primary: {error.text}.")
        if text := eviction_risk(each, snapshot.primary):
            found.append(f"{text}.")
    if skewed := takeover_risk(servers, candidates, snapshot.primary):
        found.append(skewed)
    return found


async def _carry_out(
    where: SentinelTarget, snapshot: SentinelSnapshot, on_event: OnEvent, timeout_s: float
) -> Promotion:
    async with (
        keeping_edits_in_failover(where.local, lambda text: on_event(Note(text))),
        where.watch.party() as party,
    ):
        return await fail_over(party, snapshot, on_event, timeout_s=timeout_s)


def _show(snapshot: SentinelSnapshot, done: Promotion, risks: list[str], *, as_json: bool) -> None:
    report = done.report
    if as_json:
        document: dict[str, json_output.Json] = {
            "promoted": str(done.promoted),
            "in_place_of": snapshot.primary.name,
            "promoted_ms": report.promoted_ms,
            "settled_ms": report.settled_ms,
            "writes_refused_ms": report.writes_refused_ms,
            "risks": risks,
        }
        say(json_output.text(document))
        return
    say(f"{done.promoted} is primary in place of {snapshot.primary.name}")
    assert report.writes_refused_ms is not None, "a primary owns all slots"
    say(f"writes were refused for {duration(report.writes_refused_ms)}")
    say(f"promoted after {duration(report.promoted_ms)}, all agree after {duration(report.settled_ms)}")
