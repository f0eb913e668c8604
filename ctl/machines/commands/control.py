"""`start`, `stop`, `logs`, `destroy` and `rotate-certificates` for a deployed cluster."""

import shutil
from collections.abc import Sequence
from contextlib import aclosing
from functools import partial

import trio

from ctl.core.commands.common import confirm, run
from ctl.core.execute.connect.call import call_each
from ctl.core.execute.connect.fleet import Fleet, concurrently
from ctl.core.execute.read.gather import gather
from ctl.core.execute.runner import run as run_plan
from ctl.core.render import json_output
from ctl.core.render.cluster import print_status
from ctl.core.render.console import say, stdout
from ctl.core.render.progress import progress_with_notes
from ctl.errors import CtlError, UsageError
from ctl.machines.execute import certificates, install, ssh
from ctl.machines.execute.record import DeployedCluster
from ctl.machines.plan import IDENTITY, Machine, select
from ctl.membership.plan.convergence import plan_convergence
from ctl.snapshot import Address, ClusterSnapshot
from ctl.text import count, json_text, listed
from node.resp.client import ReplyError

_AGAIN = "A node that is down loads it at its start. The command can be repeated."


async def _control(cluster: DeployedCluster, verb: str, nodes: Sequence[Address], timeout_s: float) -> None:
    def ports_of(machine: Machine) -> list[int]:
        return [node.port for node in nodes if node.host == machine.ip]

    with trio.move_on_after(timeout_s):
        machines = filter(ports_of, cluster.machines)
        await install.on_each(machines, lambda each: install.control(cluster, each, verb, ports_of(each)))
        return
    raise CtlError(
        f"the nodes did not {verb} within {timeout_s:g} s",
        f"systemd goes on; see `ctl cluster logs --cluster {cluster.name}`.",
    )


def start(cluster: DeployedCluster, names: Sequence[str], timeout_s: float, *, as_json: bool) -> None:
    nodes = select(cluster.machines, names)

    async def start_and_wait() -> ClusterSnapshot:
        await _control(cluster, "start", nodes, timeout_s)
        async with Fleet(cluster.credentials) as fleet:
            if not names:
                await run_plan(plan_convergence(nodes), fleet, on_event, timeout_s=timeout_s)
            return await gather(fleet, cluster.addresses)

    with progress_with_notes(quiet=as_json) as (on_event, notes):
        snapshot = run(start_and_wait)
    if as_json:
        say(
            json_output.text({"started": [*map(str, nodes)], "notes": notes, **json_output.cluster(snapshot)})
        )
    else:
        print_status(stdout(), snapshot)


def stop(cluster: DeployedCluster, names: Sequence[str], timeout_s: float, *, as_json: bool) -> None:
    nodes = select(cluster.machines, names)
    run(lambda: _control(cluster, "stop", nodes, timeout_s))
    document = {"stopped": [*map(str, nodes)], "notes": []}
    say(json_output.text(document) if as_json else f"{count(len(nodes), 'node')} stopped")


def logs(cluster: DeployedCluster, name: str | None, lines: int, *, following: bool, as_json: bool) -> None:
    async def show(machine: Machine, node: Address) -> None:
        script = f"journalctl -q -o cat -n {lines} -u {install.units_of([node.port])}" + " -f" * following
        async with aclosing(ssh.lines(machine.name, "read the log", script)) as output:
            async for line in output:
                if as_json:
                    say(json_text({"node": str(node), "port": node.port, "line": line}))
                else:
                    say(line if len(nodes) == 1 else f"{node}  {line}")

    async def show_all(machine: Machine) -> None:
        await concurrently(partial(show, machine, node) for node in nodes if node.host == machine.ip)

    nodes = select(cluster.machines, [name] if name else [])
    run(lambda: install.on_each(cluster.machines, show_all))


def destroy(cluster: DeployedCluster, *, yes: bool, as_json: bool) -> None:
    """A machine that does not answer stays in the record, so that the command can be repeated."""
    machines = listed(each.name for each in cluster.machines)
    confirm(f"Remove {cluster.name} and all its data from {machines}?", yes=yes, as_json=as_json)

    notes = ["The backups stay in /var/lib/shoal-backup."] * cluster.setup.backups

    async def remove(machine: Machine) -> None:
        if note := await install.uninstall(cluster, machine):
            notes.append(note)
        cluster.with_machines(lambda machines: (each for each in machines if each != machine))

    try:
        run(lambda: install.on_each(cluster.machines, remove))
    except CtlError as error:
        hint = f"Repeat the command when it is back. If it is gone for good, delete {cluster.directory}."
        raise CtlError(error.text, hint, status=error.status) from error
    shutil.rmtree(cluster.directory)
    if as_json:
        say(json_output.text({"destroyed": [*map(str, cluster.addresses)], "notes": notes}))
    else:
        say("\n".join([f"removed {cluster.name}", *notes]))


def renew_certificates(
    cluster: DeployedCluster, pair: tuple[str, str] | None, *, dry_run: bool, yes: bool, as_json: bool
) -> None:
    """All certificates are from one authority, so old and new ones work together, and it can be repeated."""
    if pair is not None:
        hosts = [*(each.ip for each in cluster.machines), cluster.setup.host]
        certificates.require_usable(*pair, str(cluster.authority), hosts)
    elif cluster.has_own_certificate:
        raise UsageError(f"{cluster.name} has your own certificate", "Give --new-cert and --new-key.")
    title = f"the certificates of {count(len(cluster.addresses), 'node')}"
    if not dry_run:
        confirm(f"Replace {title}?", yes=yes, as_json=as_json)
        if pair is not None:
            certificates.use_own(cluster, *pair)
        run(lambda: install.on_each(cluster.machines, partial(_renew, cluster)))
    if as_json:
        say(
            json_output.text({"verb": "rotate-certificates", "title": f"change {title}", "done": not dry_run})
        )
    else:
        say(f"{'change' if dry_run else 'changed'} {title}")


async def _renew(cluster: DeployedCluster, machine: Machine) -> None:
    await install.renew_identity(cluster, machine)
    async with Fleet(cluster.credentials) as fleet:
        for each in await call_each(fleet, machine.addresses, ("CONFIG", "SET", "tls-cert-file", IDENTITY)):
            if isinstance(each.reply, ReplyError):
                raise CtlError(f"{each.node} has not loaded its new certificate: {each.reply.text}", _AGAIN)
