"""`ctl sentinel add`"""

from typing import Any

import click

from ctl.core.commands.addresses import address
from ctl.core.commands.common import Verb, confirm, json_option, run, yes_option
from ctl.core.commands.durations import Duration
from ctl.core.execute.read.gather import require_own_addresses
from ctl.core.plan.steps import Note, OnEvent
from ctl.core.render.console import say
from ctl.core.render.progress import progress_with_notes
from ctl.errors import UsageError
from ctl.sentinel.commands.common import SentinelTarget, sentinel_target, watch_options
from ctl.sentinel.commands.status import look
from ctl.sentinel.execute.membership import (
    setting_risks,
    share_sentinel_users,
    start_one_more,
    take_in,
    until_joined,
    user_risks,
)
from ctl.sentinel.plan.membership import AlreadyMemberError
from ctl.sentinel.render import show
from ctl.sentinel.snapshot import SentinelSnapshot
from ctl.snapshot import Address


@click.command("add", cls=Verb, example="ctl sentinel add 10.0.0.4:6379")
@click.argument("where", type=address, required=False, metavar="[HOST:PORT]")
@click.option("--sentinel", is_flag=True, help="Add a sentinel, not a replica.")
@click.option("--timeout", default="60s", type=Duration(0.1), show_default=True, help="How long to wait.")
@watch_options
@yes_option
@json_option
def command(
    where: Address | None, sentinel: bool, timeout: float, yes: bool, as_json: bool, **options: Any
) -> None:
    """Add a replica or a sentinel, or start one.

    HOST:PORT is a running, empty server or a running sentinel. Without it, ctl starts another local one.
    Returns when all sentinels know it.
    """
    target = sentinel_target(options)
    if where is None and target.local is None:
        raise UsageError("no address given", "ctl can only start new processes in a local setup.")
    before = run(lambda: look(target.watch))
    require_own_addresses(before.servers.members)
    what = "watch" if sentinel else "replicate"
    if where is not None:
        confirm(f"Have {where} {what} {before.primary.name}?", yes=yes, as_json=as_json)
    try:
        with progress_with_notes(quiet=as_json) as (on_event, notes):
            added, snapshot = run(lambda: _add(target, where, sentinel, on_event, timeout))
    except AlreadyMemberError as error:
        if as_json:
            show(before, as_json=True, added=None)
        else:
            say(f"nothing to do: {error.text}")
        return
    show(snapshot, as_json=as_json, added=str(added), notes=[*notes])


async def _add(
    target: SentinelTarget,
    where: Address | None,
    is_sentinel: bool,
    on_event: OnEvent,
    timeout_s: float,
) -> tuple[Address, SentinelSnapshot]:
    async with target.watch.party() as party:
        before = await party.look()  # the primary, or the sentinel behind an address, may be another by now
        require_own_addresses(before.servers.members)
        if where is None:
            assert target.local is not None, "checked above"
            _, where = await start_one_more(target.local, before, on_event, is_sentinel=is_sentinel)
        else:
            await take_in(party, before, where, on_event, is_sentinel=is_sentinel)
            for risk in () if is_sentinel else await setting_risks(party.servers, before, where):
                on_event(Note(risk))
        if is_sentinel:
            await share_sentinel_users(party.sentinels, before, where)
            risks = await user_risks(party.sentinels, [where, *(view.address for view in before.sentinels)])
        else:
            risks = await user_risks(party.servers, [where, *(view.address for view in before.servers.views)])
        for risk in risks:
            on_event(Note(risk))
        snapshot = await until_joined(party, before, on_event, is_sentinel=is_sentinel, timeout_s=timeout_s)
        return where, snapshot
