"""`ctl cluster upgrade`"""

from dataclasses import replace
from typing import Any

import click

from ctl.changes.commands.change import ChangeOptions, build, change_options, make_change
from ctl.changes.plan.change import Change
from ctl.core.commands.addresses import node_name
from ctl.core.commands.common import ClusterTarget, Verb
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.settings import current_settings
from ctl.core.execute.read.sharing import require_admitted
from ctl.core.plan.engines import INSTALLED, is_supported_shoal
from ctl.core.render.formatting import plural
from ctl.errors import UsageError
from ctl.local.execute.versions import version_of
from ctl.machines.execute.nodes import upgrade_command
from ctl.restarts.execute.changelog import changelog_notices, used_features
from ctl.restarts.execute.upgrade import next_server
from ctl.restarts.plan.changelog import SEARCH
from ctl.restarts.plan.rolling import (
    PERSISTENCE,
    ServerProgram,
    already_running,
    before_upgrade,
    check_mixed_versions,
    plan_upgrade,
    upgrade_steps,
    without_replica,
)
from ctl.roles.execute.durable import to_cache
from ctl.roles.plan.modes import STAYS_A_CACHE
from ctl.snapshot import ClusterSnapshot
from node.base.version import SHOAL_VERSION

FORGOTTEN = (
    "Settings made with CONFIG SET are lost unless the cluster shares them, or they are in the nodes' files. "
    "`ctl cluster call CONFIG REWRITE` saves them first."
)
MAY_EVICT = (
    "A node without a replica may evict keys as it starts, if its file has a lower maxmemory or another "
    "maxmemory-policy than it runs with. Check the files first."
)
LOST_INDEXES = (
    "Redis and Valkey nodes get no search indexes from Shoal. If they replace all Shoal nodes, the keys stay "
    "but the indexes are lost, even after a rollback. Keep your FT.CREATE commands."
)
UNKNOWN_SUPPORT = (
    "The cluster has named voters. If the command starts Redis or Valkey, run "
    "`ctl cluster voters --primaries` first."
)


@click.command("upgrade", cls=Verb, example="ctl cluster upgrade --dry-run")
@click.argument("nodes", type=node_name, nargs=-1, metavar="[NODE]...")
@click.option(
    "--server", help="Switch a local cluster to another server: shoal, redis-server, valkey-server."
)
@click.option(
    "--restart-command",
    metavar="COMMAND",
    help="Shell command that restarts $NODE, where ctl did not start it (also: $NODE_HOST, $NODE_PORT).",
)
@click.option("--allow-outage", is_flag=True, help="Also restart primaries without a replica.")
@change_options
def command(
    nodes: tuple[str, ...],
    server: str | None,
    restart_command: str | None,
    allow_outage: bool,
    **options: Any,
) -> None:
    """Upgrade node by node without downtime.

    Restarts the NODES, or all, with the version that is installed now, or with another --server. Shoal nodes
    must run at least the previous release. The machines of a deployed cluster get a copy of this ctl's
    installation; to go back, upgrade with the former ctl.

    The new version is first tried beside the cluster, with the settings and data of its nodes. Replicas come
    first, and each primary hands its slots to a replica before it is stopped. If a node then fails to sync
    or to reach the others, it goes back to its old version and the upgrade stops; `ctl cluster resume`
    continues it, and `ctl cluster rollback` undoes it.
    """
    opts = ChangeOptions.of(options)
    is_deployed = opts.where.deployed is not None and restart_command is None
    if opts.where.deployed is not None and is_deployed:
        if server is not None:
            raise UsageError("--server is for a local cluster", "A deployed one gets this ctl's version.")
        restart_command = upgrade_command(opts.where.deployed)
    chosen = _chosen(opts.where, server, restart_command)

    async def plan(fleet: Fleet, snapshot: ClusterSnapshot) -> Change:
        program = await _program(opts.where, chosen, restart_command)
        program = replace(program, name=INSTALLED) if is_deployed else program
        settings = await current_settings(fleet, snapshot, PERSISTENCE)
        upgrade = plan_upgrade(snapshot, nodes, settings, allow_outage=allow_outage)
        check_mixed_versions(snapshot, program)
        if len(snapshot.members) > 1 and all(is_supported_shoal(each.server) for each in snapshot.members):
            await require_admitted(fleet, snapshot.views, [program.name])
        to = program.name or " ".join(program.server) or "the version installed there"
        count = len(upgrade.members)
        title = f"upgrade {plural(count, 'node')} to {to}" + (", one after the other" if count > 1 else "")
        risks = (
            *upgrade.risks,
            *already_running(upgrade, program),
            *([] if program.name or chosen else [FORGOTTEN]),
        )
        risks += (MAY_EVICT,) if without_replica(snapshot, upgrade.members) and not chosen else ()
        risks += (UNKNOWN_SUPPORT,) if snapshot.named_voters and not (chosen or is_deployed) else ()
        has_shoal = any(member.server.startswith("shoal ") for member in upgrade.members)
        if has_shoal and chosen and not program.name.startswith("shoal "):
            risks += (LOST_INDEXES,) if SEARCH in await used_features(fleet, snapshot) else ()
        target = program.name or f"shoal {SHOAL_VERSION}"
        risks += await changelog_notices(fleet, snapshot, target)
        before = before_upgrade(snapshot, program)
        if program.name and not program.name.startswith("shoal "):
            conversion, risk = await to_cache(fleet, snapshot)
            before, risks = (*conversion, *before), (*risk, *risks)
        elif not has_shoal and upgrade.members and program.name:
            risks += (STAYS_A_CACHE,)
        steps = upgrade_steps(upgrade, program, before)
        return await build(fleet, snapshot, "upgrade", title, steps, *risks)

    make_change(opts, plan)


def _chosen(where: ClusterTarget, server: str | None, restart_command: str | None) -> tuple[str, ...]:
    """The command that will start the nodes; empty with --restart-command. Raises UsageError."""
    if restart_command is not None:
        if server is not None:
            raise UsageError(
                "--server is for nodes that ctl starts, --restart-command for others",
                "Give only one of them.",
            )
        return ()
    if where.local is None:
        raise UsageError(
            "ctl did not start these nodes, so it cannot restart them",
            "Give --restart-command, such as 'ssh $NODE_HOST systemctl restart shoal-node@$NODE_PORT'.",
        )
    return next_server(where.local, server)


async def _program(
    where: ClusterTarget, server: tuple[str, ...], restart_command: str | None
) -> ServerProgram:
    former = {}
    if where.local is not None and server:
        local = where.local
        former = {str(local.address(node)): node.server or local.server for node in local.nodes}
    name = await version_of(server) if server else ""
    return ServerProgram(server, former, restart_command or "", name or "")
