"""`ctl cluster deploy`"""

import re
import secrets
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from ipaddress import IPv4Address
from pathlib import Path
from urllib.parse import quote

import click
import trio

from ctl.changes.commands.stages import agree
from ctl.core.commands.common import json_option, run, yes_option
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.runner import timed_stage
from ctl.core.plan.steps import OnEvent
from ctl.core.render import json_output
from ctl.core.render.cluster import print_status
from ctl.core.render.console import say, stdout
from ctl.core.render.progress import progress_with_notes
from ctl.errors import CtlError, StoppedByUserError, UsageError
from ctl.local.execute.node_conf import EMPTY, parse_options
from ctl.machines.execute import certificates, install, record
from ctl.machines.execute.checks import check_machines
from ctl.machines.execute.nodes import require_answers, update_services
from ctl.machines.execute.record import DeployedCluster
from ctl.machines.plan import (
    AS_CACHE,
    BACKUP_MACHINES,
    FIRST_PORT,
    MACHINES_MIN,
    NODES_PER_MACHINE,
    READY_PORT,
    Setup,
)
from ctl.membership.commands.create_options import DIRECTIVES, CreateVerb
from ctl.membership.execute.create import STALL_S, ask_empty, find_existing, join
from ctl.membership.plan.create import plan_layout, with_voters
from ctl.snapshot import ClusterSnapshot
from ctl.text import count, listed

_FILE = click.Path(exists=True, dir_okay=False)
_REPEAT = "Repeat the command to go on."


def _name(text: str) -> str:
    if not re.fullmatch(r"\w[\w.-]{0,39}", text, re.ASCII):
        raise click.BadParameter("a name has up to 40 letters, digits, dots and hyphens")
    return text


def _host(text: str) -> str:
    if not re.fullmatch(r"[\w.-]+", text, re.ASCII):
        raise click.BadParameter("give a name or an IPv4 address, without a port")
    return text


@click.command(
    "deploy",
    cls=CreateVerb,
    example="ctl cluster deploy 10.0.0.1 10.0.0.2 10.0.0.3",
    usual="--cluster --address --balancer --backups --cache --one-shard --dry-run",
)
@click.argument("machines", nargs=-1, required=True, metavar="MACHINE...")
@click.option(
    "--cluster", "name", default="main", type=_name, metavar="NAME", show_default=True, help="Its name."
)
@click.option(
    "--address", type=IPv4Address, metavar="IP", help="A free address that moves to a working machine."
)
@click.option("--balancer", type=_host, metavar="HOST", help="Your load balancer, in place of --address.")
@click.option("--backups", is_flag=True, help=f"Back up every night, to {BACKUP_MACHINES} of the machines.")
@click.option("--metrics", is_flag=True, help="Serve metrics, without a password, on ports from 9121.")
@click.option("--cache", is_flag=True, help="Acknowledge writes at once, although a failure may lose them.")
@click.option("--one-shard", is_flag=True, help="Take any keys, like a single server: one node per machine.")
@click.option("--cert", type=_FILE, help="Your own certificate, for the IP addresses of all machines.")
@click.option("--key", type=_FILE, help="The key of --cert.")
@click.option("--cacert", type=_FILE, help="The CA certificate of --cert.")
@click.option("--dry-run", is_flag=True, help="Check the machines, and show what would be done.")
@yes_option
@json_option
@click.pass_context
def command(
    ctx: click.Context,
    /,
    machines: tuple[str, ...],
    name: str,
    address: IPv4Address | None,
    balancer: str | None,
    backups: bool,
    metrics: bool,
    cache: bool,
    one_shard: bool,
    cert: str | None,
    key: str | None,
    cacert: str | None,
    dry_run: bool,
    yes: bool,
    as_json: bool,
) -> None:
    """Install a secure cluster on three or more machines.

    Each MACHINE is a destination for ssh, where you are root or may use sudo. It needs systemd and the same
    version of Python as ctl. It gets a primary, and a replica of another machine's. Directives for the nodes
    may follow after --. Later commands select the cluster with --cluster NAME.

    Repeat the command to finish it after an interruption, to add --backups, or to see the URL again.
    """
    if len(machines) < MACHINES_MIN:
        raise UsageError(
            f"a cluster needs {MACHINES_MIN} machines to survive the loss of one",
            "`ctl cluster create` makes a cluster on this machine.",
        )
    if len({*map(bool, (cert, key, cacert))}) > 1:
        raise UsageError(
            "--cert, --key and --cacert must be given together", "Without them, ctl makes its own."
        )
    if address and balancer:
        raise UsageError("--address and --balancer are mutually exclusive", "Give only one of them.")
    directives = (*_directives(ctx.meta.get(DIRECTIVES, [])), *[AS_CACHE] * cache)
    setup = Setup(one_shard, str(address or ""), metrics, backups, directives, balancer or "")
    is_new = name not in record.names()
    cluster = DeployedCluster(name, secrets.token_urlsafe(24), setup, ()) if is_new else record.load(name)
    found = run(lambda: check_machines(cluster, machines))
    if is_new:
        ports = tuple(range(FIRST_PORT, FIRST_PORT + (1 if one_shard else NODES_PER_MACHINE)))
        cluster = replace(cluster, machines=tuple(replace(each, ports=ports) for each in found))
    else:
        cluster = _repeated(cluster, [each.ip for each in found], setup, cert)
    if cert and key and cacert:
        certificates.require_usable(cert, key, cacert, [*(each.ip for each in found), setup.host])
    title = f"deploy {name} on {count(len(found), 'machine')}" + ("" if is_new else ", as far as needed")
    steps = _plan(cluster, is_new=is_new, has_own=bool(cert))
    if not agree(title, steps, (), dry_run=dry_run, yes=yes, as_json=as_json):
        return
    if is_new and cert and key and cacert:
        cluster.write(cluster.authority.name, Path(cacert).read_bytes())
        certificates.use_own(cluster, cert, key)
    elif is_new:
        certificates.make_authority(cluster)
    cluster.save()
    with progress_with_notes(quiet=as_json) as (on_event, notes):
        snapshot = run(lambda: _deploy(cluster, on_event))
    _show(cluster, snapshot, notes, as_json=as_json)


def _directives(arguments: Sequence[str]) -> tuple[str, ...]:
    given = parse_options((), arguments)
    if "requirepass" in dict(given):
        raise UsageError("deploy makes the password", "`ctl cluster rotate-password` changes it afterwards.")
    return tuple(f"{name} {value or EMPTY}" for name, value in given)


def _repeated(cluster: DeployedCluster, ips: list[str], setup: Setup, cert: str | None) -> DeployedCluster:
    """Options that are left out keep their values. Raises UsageError for those that cannot change."""
    option, before = f"--cluster {cluster.name}", cluster.setup
    if {*ips} != {each.ip for each in cluster.machines}:
        raise UsageError(
            f"{cluster.name} is deployed on {listed(each.name for each in cluster.machines)}",
            f"Use `ctl cluster replace-machine {option}` or `add-shard`, or name another with --cluster.",
        )
    is_changed = {
        "--one-shard": setup.one_shard > before.one_shard,
        "--address": setup.address not in ("", before.address),
        "--balancer": setup.balancer not in ("", before.balancer),
        "--metrics": setup.metrics > before.metrics,
        "--cert": cert and not cluster.has_own_certificate,
        "--cache": setup.is_cache > before.is_cache,
        "directives": cluster.is_formed and setup.other_directives not in ((), before.other_directives),
    }
    if changed := [name for name, differs in is_changed.items() if differs]:
        raise UsageError(
            f"{cluster.name} is deployed already, so {changed[0]} cannot be given now",
            f"`ctl cluster set-config {option}` sets directives. To start over, destroy it first.",
        )
    directives = (
        before.directives if cluster.is_formed else (*setup.other_directives, *[AS_CACHE] * before.is_cache)
    )
    return replace(
        cluster, setup=replace(before, backups=before.backups or setup.backups, directives=directives)
    )


def _plan(cluster: DeployedCluster, *, is_new: bool, has_own: bool) -> list[str]:
    setup, machines = cluster.setup, cluster.machines
    shards = "one shard" if setup.one_shard else f"{len(machines)} shards"
    secured = "a password" if has_own else "a password, a CA and certificates"
    return [
        f"make {secured}, kept in {cluster.directory}" * is_new,
        *(f"install Shoal on {m.name}, and start {listed(map(str, m.addresses))}" for m in machines),
        f"form {shards}, with the copies of each on different machines" * (not cluster.is_formed),
        "make it a cache, which may lose acknowledged writes" * (setup.is_cache and not cluster.is_formed),
        f"keep {setup.address} on a machine that can serve" * bool(setup.address),
        f"answer {setup.balancer}'s health checks on port {READY_PORT}" * bool(setup.balancer),
        f"back up every night to {listed(m.name for m in machines[:BACKUP_MACHINES])}" * setup.backups,
    ]


async def _deploy(cluster: DeployedCluster, on_event: OnEvent) -> ClusterSnapshot:
    machines, destroy = cluster.machines, f"`ctl cluster destroy --cluster {cluster.name}` removes it all."
    try:
        with timed_stage("install Shoal", on_event):
            version = await install.current_release(cluster)
            await install.on_each(machines, partial(install.install, cluster, version))
        async with Fleet(cluster.credentials) as fleet:
            with timed_stage("start the nodes", on_event):
                used = [each for each in machines if each.ports]
                await install.on_each(used, lambda each: install.start_nodes(cluster, each, each.ports))
                await require_answers(fleet, cluster.addresses)
            snapshot = await find_existing(fleet, cluster.addresses, on_event, timeout_s=STALL_S)
            if snapshot is None:
                replicas = len(machines) - 1 if cluster.setup.one_shard else NODES_PER_MACHINE - 1
                layout = plan_layout(await ask_empty(fleet, cluster.addresses), replicas)
                layout = with_voters(layout, is_cache=cluster.setup.is_cache)
                with trio.CancelScope(shield=True):  # it takes seconds, and cannot go on from halfway
                    snapshot = await join(layout, cluster.credentials, on_event, timeout_s=None)
            assert snapshot is not None
            replace(cluster, is_formed=True).save()
            await update_services(cluster)
            if cluster.setup.address:
                with timed_stage(f"wait for {cluster.setup.address}", on_event):
                    await require_answers(fleet, [cluster.endpoint])
    except trio.Cancelled:
        raise StoppedByUserError("interrupted", f"{_REPEAT} {destroy}") from None
    except CtlError as error:
        raise CtlError(
            error.text, f"{error.hint} {_REPEAT} {destroy}".strip(), status=error.status
        ) from error
    return snapshot


def _show(cluster: DeployedCluster, snapshot: ClusterSnapshot, notes: list[str], *, as_json: bool) -> None:
    url = f"rediss://default:{quote(cluster.password, safe='')}@{cluster.endpoint}"
    if as_json:
        own = {"name": cluster.name, "url": url, "cacert": str(cluster.authority), "notes": notes}
        say(json_output.text({**json_output.cluster(snapshot), **own}))
        return
    print_status(stdout(), snapshot, label="ok")
    click.echo(f"\nURL             {url}\nCA certificate  {cluster.authority}")
    if not cluster.setup.host:
        say("The URL names one machine. All serve that port, so give applications the others as fallbacks.")
    say(f"Next: `ctl cluster doctor --cluster {cluster.name}`")
