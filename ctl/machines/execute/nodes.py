"""The steps of a change that start, stop and restart the nodes of a deployed cluster."""

import shlex
from collections.abc import Callable, Sequence
from functools import partial

from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.connect.polling import Polling
from ctl.core.execute.read.gather import gather_only
from ctl.errors import CtlError, UnreachableError
from ctl.machines.execute import install, release, ssh
from ctl.machines.execute.record import DeployedCluster
from ctl.machines.plan import BUS_OFFSET, PROXY_PORT, Machine
from ctl.snapshot import Address

ANSWER_TIMEOUT_S = 15.0


async def start_node(cluster: DeployedCluster, node: Address, fleet: Fleet) -> DeployedCluster:
    """It is recorded first, so that `destroy` finds it after any failure."""
    if node not in cluster.addresses:  # one that left while its machine was down may still be there
        await install.remove_nodes(cluster, cluster.machine(node.host), [node.port])
    cluster = cluster.with_node(node, exists=True)
    await install.start_nodes(cluster, cluster.machine(node.host), [node.port])
    await require_answers(fleet, [node])
    return cluster


async def stop_node(
    cluster: DeployedCluster, node: Address, note: Callable[[str], None], *, remove: bool
) -> DeployedCluster:
    """A dead machine must not keep its node in the cluster."""
    machine = cluster.machine(node.host)
    try:
        if remove:
            await install.remove_nodes(cluster, machine, [node.port])
        else:
            await install.control(cluster, machine, "stop", [node.port])
    except UnreachableError:
        note(f"{machine.name} does not answer, so {node} keeps its files. {lost_hint(cluster, machine)}")
    return cluster.with_node(node, exists=False) if remove else cluster


def lost_hint(cluster: DeployedCluster, machine: Machine) -> str:
    return f"If it is lost, run `ctl cluster replace-machine {machine.name} NEW --cluster {cluster.name}`."


async def require_answers(fleet: Fleet, nodes: list[Address]) -> None:
    """Raises UnreachableError."""
    silent: dict[Address, str] = {}
    async for _ in Polling(ANSWER_TIMEOUT_S):
        if not (silent := dict((await gather_only(fleet, nodes)).unreachable)):
            return
    node, reason = min(silent.items())
    raise UnreachableError(
        f"{node} has started, but does not answer: {reason}",
        f"Its firewall must admit ports {node.port}, {node.port + BUS_OFFSET} and {PROXY_PORT}.",
    )


async def add_machines(cluster: DeployedCluster, machines: Sequence[Machine]) -> None:
    """Installs the release of the others on those that lack one."""
    version = await install.current_release(cluster)
    new = [each for each in machines if cluster.find(each.ip) is None]
    cluster = cluster.with_machines(lambda known: (*known, *new))
    await install.on_each(machines, partial(install.install, cluster, version))


async def retire(cluster: DeployedCluster, machine: Machine, ports: Sequence[int] | None) -> str:
    """Removes these nodes, or else the whole machine. Returns a note if that is left to the operator."""
    for port in ports or ():
        await install.remove_nodes(cluster, machine, [port])
        cluster.with_node(Address(machine.ip, port), exists=False)
    if ports is not None:
        return ""
    try:
        note = await install.uninstall(cluster, machine)
    except CtlError as error:
        note = f"{error.text}. Erase it before you use it again: it may have data and the password."
    cluster.with_machines(lambda machines: (each for each in machines if each.ip != machine.ip))
    return note


async def update_services(cluster: DeployedCluster) -> None:
    """Call when the machines or the password have changed."""
    cluster = cluster.current()
    await install.on_each(cluster.machines, partial(install.start_services, cluster))


def upgrade_command(cluster: DeployedCluster) -> str:
    """A shell command that gives the machine of $NODE this installation, and restarts that node."""
    version = release.pack(cluster)
    archive = shlex.quote(str(release.archive_of(cluster, version)))
    cases = []
    for node in cluster.addresses:
        restart = f"{release.install_script(version)}; systemctl restart {install.units_of([node.port])}"
        command = ssh.command(cluster.machine(node.host).name, install.as_owner(cluster, restart))
        cases.append(f"{shlex.quote(str(node))}) {shlex.join(command)} < {archive};;")
    unknown = '*) echo "ctl has not deployed $NODE"; exit 1;;'
    cluster.write(
        name := f"{version}.sh", "\n".join(['case "$NODE" in', *cases, unknown, "esac", ""]).encode()
    )
    return shlex.join(["sh", str(cluster.directory / name)])
