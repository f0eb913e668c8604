"""`ctl cluster set-config`"""

import sys
from dataclasses import replace
from typing import Any

import click

from ctl.access.execute.default_user import replaced_rules
from ctl.changes.commands.change import ChangeOptions, build, change_options, make_change
from ctl.changes.execute.journal.deployment import Deployment
from ctl.changes.plan.change import Change, Step
from ctl.changes.plan.step_titles import shown_value
from ctl.core.commands.common import GLANCE_S, run
from ctl.core.commands.passthrough import PassthroughVerb
from ctl.core.execute.connect.fleet import Fleet, LiveFleet
from ctl.core.execute.read.settings import current_settings, require_accepted
from ctl.core.execute.read.sharing import can_share
from ctl.core.plan.engines import is_supported_shoal
from ctl.core.render.formatting import plural
from ctl.errors import UsageError
from ctl.health.plan.findings.drift import is_shareable
from ctl.roles.plan.durable import CONFIRMED, POLICY, setting_risks
from ctl.roles.plan.modes import CACHE, CONVERSION_RISK, ends_durability, require_disk, with_implied
from ctl.roles.plan.records import after_setting
from ctl.settings.plan import (
    SNAPSHOT_PATH,
    memory_risks,
    pairs_of,
    plan_set_config,
    require_separate_files,
    risks_of,
    with_masterauth,
)
from ctl.slots.plan.one_shard import ONE_SHARD, turning_off
from ctl.snapshot import ClusterSnapshot
from ctl.text import listed


@click.command("set-config", cls=PassthroughVerb, example="ctl cluster set-config maxmemory 2gb")
@click.argument("args", nargs=-1, required=True, metavar="NAME VALUE...", type=click.UNPROCESSED)
@click.option("--stdin", "reads", is_flag=True, help="Read the last value from standard input.")
@click.option("--no-rewrite", is_flag=True, help="Save nothing: the change lasts until the nodes restart.")
@change_options
def command(args: tuple[str, ...], reads: bool, no_rewrite: bool, **options: Any) -> None:
    """Set directives on all nodes, or on none.

    Every node has to accept every value. If one refuses, the others get their old values back. The change is
    saved unless --no-rewrite is given. A Shoal cluster saves it apart from the configuration files, and it
    succeeds although a node is down: ctl names that node, and it catches up when it returns.

    `cache no` converts a cache to the durable mode while it serves, and `cache yes` converts it back.

    To change a password, use rotate-password: requirepass needs all nodes, and locks out present clients.
    Other users can see a command's arguments, so give a first password by --stdin. requirepass also sets
    masterauth where that is in use, unless replicas have a masteruser of their own.
    """
    given = with_implied(pairs_of((*args, _typed(args[-1])) if reads else args))
    opts = ChangeOptions.of(options)
    may_share = not no_rewrite and all(map(is_shareable, given))

    async def plan(fleet: Fleet, snapshot: ClusterSnapshot) -> Change:
        values = given
        if "requirepass" in given:
            logins = await current_settings(fleet, snapshot, ["masteruser", "masterauth"])
            is_needed = not all(
                is_supported_shoal(member.server) for member in snapshot.members if member.reachable
            )
            if is_needed or any(each.get("masterauth") for each in logins.values()):
                values = with_masterauth(given, logins)
        current = await current_settings(fleet, snapshot, list(values))
        replaced = await replaced_rules(fleet, snapshot, current, values)
        is_shared = may_share and await can_share(fleet, snapshot)
        steps: tuple[Step, ...] = plan_set_config(
            snapshot,
            values,
            current,
            rewrite=not no_rewrite,
            replaces_passwords=bool(replaced),
            is_shared=is_shared,
        )
        if values.keys() & SNAPSHOT_PATH:
            require_separate_files(snapshot, values, await current_settings(fleet, snapshot, SNAPSHOT_PATH))
        if steps:
            await require_accepted(fleet, snapshot, values)
        risks = risks_of(replaced, values.get("requirepass", "")) + memory_risks(snapshot, values)
        risks += turning_off(snapshot, values.get(ONE_SHARD, ""))
        if silent := [member.name for member in snapshot.members if not member.reachable]:
            risks += (f"{listed(silent, 'does')} not answer, and will get the change later.",)
        if values.get(CACHE, "").lower() == "no":
            require_disk(snapshot)
        if snapshot.mode == "durable" and ends_durability(values):
            risks += (CONVERSION_RISK,)
        if values.keys() & {CACHE, CONFIRMED, POLICY}:
            before, *_ = (await current_settings(fleet, snapshot, [CACHE, CONFIRMED, POLICY])).values()
            naming = after_setting(snapshot, before | values)
            steps += naming
            if steps:
                risks += (
                    *setting_risks(
                        snapshot, before | values, has_voters=bool(naming or snapshot.named_voters)
                    ),
                )
        shown = ", ".join(f"{name} {shown_value(name, value)}" for name, value in values.items())
        title = f"all nodes already have {shown}"
        if steps:
            title = f"set {shown} on {plural(len(snapshot.members) - len(silent), 'node')}"
        return await build(fleet, snapshot, "set-config", title, steps, *risks)

    make_change(run(lambda: _without_silent(opts)) if may_share else opts, plan)


async def _without_silent(opts: ChangeOptions) -> ChangeOptions:
    """Options with which no step waits for a member that hangs, if the cluster will update that one."""
    async with opts.location.deployment() as deployment:
        snapshot = await deployment.look(opts.where.seeds, patience_s=GLANCE_S)
        if not (snapshot.unreachable and await can_share(deployment.fleet, snapshot)):
            return opts
    silent = [at for at, why in snapshot.unreachable.items() if why.startswith("no answer")]
    return replace(opts, connect=lambda: Deployment(LiveFleet(opts.where.credentials, silent)))


def _typed(name: str) -> str:
    """Reads the directive's value from standard input, with a prompt on a terminal."""
    if sys.stdin.isatty():
        return str(click.prompt(f"Value of {name}", hide_input=True, err=True))
    if not (line := sys.stdin.readline()):
        raise UsageError(f"standard input is empty, so {name} has no value", "Give '' for an empty value.")
    return line.rstrip("\r\n")
