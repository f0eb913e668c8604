"""`ctl sentinel failover`"""

from __future__ import annotations

from typing import Any

import click

from ctl.commands.common import Verb, confirm, json_option, run, yes_option
from ctl.execute.gather import require_own_addresses
from ctl.plan.steps import OnEvent
from ctl.render import json_output
from ctl.render.console import say
from ctl.render.formatting import duration
from ctl.render.progress import progress
from ctl.sentinel.commands.common import sentinel_target, watch_options
from ctl.sentinel.commands.status import look
from ctl.sentinel.execute.failover import Promotion, best_leader, fail_over, hands_over
from ctl.sentinel.execute.gather import MonitoredPrimary
from ctl.sentinel.snapshot import SentinelSnapshot


@click.command("failover", cls=Verb, example="ctl sentinel failover --addr 10.0.0.1:26379")
@click.option(
    "--timeout", default=60.0, type=click.FloatRange(0.1), show_default=True, help="Seconds to wait."
)
@watch_options
@yes_option
@json_option
def command(timeout: float, yes: bool, as_json: bool, **options: Any) -> None:
    """Promote a replica and measure the interruption.

    The sentinels choose the replica: the lowest replica-priority first, then the one with the most data. If
    any sentinel runs Shoal, the primary hands over and no write is lost. Other sentinels promote as if
    the primary had failed, so ctl asks for a confirmation.
    """
    where = sentinel_target(options)
    snapshot = run(lambda: look(where.watch))
    require_own_addresses(snapshot.servers.members)
    if not hands_over(best_leader(snapshot)):
        question = f"Replace {snapshot.primary.name}? The most recent writes may be lost."
        confirm(question, yes=yes, as_json=as_json)
    with progress(quiet=as_json) as on_event:
        done = run(lambda: _carry_out(where.watch, snapshot, on_event, timeout))
    _show(snapshot, done, as_json=as_json)


async def _carry_out(
    watch: MonitoredPrimary, snapshot: SentinelSnapshot, on_event: OnEvent, timeout_s: float
) -> Promotion:
    async with watch.party() as party:
        return await fail_over(party, snapshot, on_event, timeout_s=timeout_s)


def _show(snapshot: SentinelSnapshot, done: Promotion, *, as_json: bool) -> None:
    report = done.report
    if as_json:
        document: dict[str, json_output.Json] = {
            "promoted": str(done.promoted),
            "in_place_of": snapshot.primary.name,
            "promoted_ms": report.promoted_ms,
            "settled_ms": report.settled_ms,
            "writes_refused_ms": report.writes_refused_ms,
        }
        say(json_output.text(document))
        return
    say(f"{done.promoted} is primary in place of {snapshot.primary.name}")
    assert report.writes_refused_ms is not None, "a primary owns all slots"
    say(f"writes were refused for {duration(report.writes_refused_ms)}")
    say(f"promoted after {duration(report.promoted_ms)}, all agree after {duration(report.settled_ms)}")
