"""`ctl sentinel remove`"""

from dataclasses import replace
from typing import Any

import click

from ctl.changes.plan.change import Leave
from ctl.core.commands.addresses import node_name
from ctl.core.commands.common import Verb, confirm, json_option, run, yes_option
from ctl.core.commands.durations import Duration
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.gather import require_own_addresses
from ctl.core.plan.steps import Note, OnEvent
from ctl.core.render.console import say
from ctl.core.render.progress import progress_with_notes
from ctl.errors import CtlError
from ctl.local.execute.cluster import kept_files, load
from ctl.local.execute.kept_files import keep_removed
from ctl.roles.execute.durable import required_replicas
from ctl.roles.plan.durable import write_risks
from ctl.sentinel.commands.common import SentinelTarget, sentinel_target, watch_options
from ctl.sentinel.commands.status import look
from ctl.sentinel.execute.membership import STOP_IT, end_local, forget
from ctl.sentinel.plan.membership import Removal, also_forgotten, plan_removal
from ctl.sentinel.render import show
from ctl.sentinel.snapshot import SentinelSnapshot


@click.command("remove", cls=Verb, example="ctl sentinel remove 6381")
@click.argument("node", type=node_name)
@click.option("--timeout", default="120s", type=Duration(0.1), show_default=True, help="How long to wait.")
@watch_options
@yes_option
@json_option
def command(node: str, timeout: float, yes: bool, as_json: bool, **options: Any) -> None:
    """Remove a replica or a sentinel.

    NODE is an address or a port. If ctl started the process, it is stopped and its files are removed; stop
    any other process yourself first. Then all sentinels forget it.
    """
    target = sentinel_target(options)
    before = run(lambda: look(target.watch))
    require_own_addresses(before.servers.members)
    leaver = plan_removal(before, node, _stopped_servers(target))
    own = target.local is not None and leaver.address in target.local.addresses
    if leaver.answers and not own:
        raise CtlError(f"{leaver.address} is still running, and ctl did not start it", STOP_IT)
    said = [] if as_json else run(lambda: _risks(target, before, leaver))
    for risk in said:
        say(risk, err=True)
    ends = f"Stop {leaver.address}, remove its files and" if own else "Have the sentinels"
    confirm(f"{ends} forget {'it' if own else leaver.address}?", yes=yes, as_json=as_json)
    before = run(lambda: look(target.watch))  # it may have been promoted during the question
    leaver = plan_removal(before, node, _stopped_servers(target))
    with progress_with_notes(quiet=as_json) as (on_event, notes):
        for risk in run(lambda: _risks(target, before, leaver)):
            if risk not in said:
                on_event(Note(risk))
        snapshot = run(lambda: _remove(target, before, leaver, on_event, timeout))
    show(snapshot, as_json=as_json, removed=str(leaver.address), notes=[*notes])


def _stopped_servers(target: SentinelTarget) -> list[Removal]:
    if (cluster := target.local and load(target.local.directory)) is None:
        return []
    stopped = (node for node in cluster.servers if not node.running)
    return [Removal(cluster.address(node), is_sentinel=False, answers=False) for node in stopped]


async def _risks(target: SentinelTarget, snapshot: SentinelSnapshot, leaver: Removal) -> list[str]:
    risks = [*also_forgotten(snapshot, leaver)]
    if leaver.is_sentinel or not leaver.answers:
        return risks
    async with Fleet(target.watch.server_credentials) as fleet:
        try:
            required = await required_replicas(fleet, snapshot.servers)
        except CtlError as error:
            return [*risks, f"The primary may need this replica to accept writes: {error.text}."]
    return [*risks, *write_risks(snapshot.servers, [Leave(str(leaver.address), leaver.address)], required)]


async def _remove(
    target: SentinelTarget, before: SentinelSnapshot, leaver: Removal, on_event: OnEvent, timeout_s: float
) -> SentinelSnapshot:
    if target.local is not None and not leaver.is_sentinel:
        async with Fleet(target.watch.server_credentials) as fleet:
            await keep_removed(target.local, leaver.address, fleet, on_event)
    if target.local is not None and await end_local(target.local, leaver):
        for note in kept_files(target.local, [leaver.address.port]):
            on_event(Note(note))
    for silent in sorted(before.silent.keys() - {leaver.address}):
        again = "Repeat the removal when it is back, and do not reuse that address until then."
        on_event(Note(f"The sentinel {silent} does not answer, and still knows {leaver.address}. {again}"))
    staying = tuple(view.address for view in before.sentinels if view.address != leaver.address)
    async with replace(target.watch, sentinels=staying).party() as party:
        return await forget(party, before, leaver, on_event, timeout_s=timeout_s)
