"""Puts Shoal's program, units and settings on a machine, and takes them off. Every step can be repeated."""

import hashlib
import io
import re
import shlex
import tarfile
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from importlib import resources
from pathlib import PurePath

from ctl.core.execute.connect.fleet import concurrently
from ctl.errors import CtlError, UnreachableError
from ctl.local.execute.node_conf import quoted
from ctl.machines.execute import release, ssh
from ctl.machines.execute.certificates import identity_for
from ctl.machines.execute.record import DeployedCluster
from ctl.machines.plan import (
    AUTHORITY,
    BACKUP_MACHINES,
    IDENTITY,
    Machine,
    backup_environment,
    keepalived_conf,
    node_conf,
)

OWNER, UNITS = "/etc/shoal/cluster", "/etc/systemd/system"
ADDRESS_UNIT, BACKUP_TIMER = "shoal-address.service", "shoal-backup.timer"
_UNIT_FILES = ("shoal-node@.service", "shoal-backup.service", BACKUP_TIMER, ADDRESS_UNIT)
_REFUSAL = "{ echo it is not a machine of this cluster >&2; exit 1; }"
_PUBLIC = (AUTHORITY, UNITS)


def owner_of(cluster: DeployedCluster) -> str:
    """What marks a machine as this cluster's. Another operator may have chosen the same name."""
    return f"{cluster.name} {hashlib.sha256(cluster.authority.read_bytes()).hexdigest()[:16]}"


def interface_script(address: str) -> str:
    """Prints the interface whose network has this address."""
    return (
        f"ip -o route show to match {address} | sed -nE '/via |^default/!s/.* dev ([^ ]+).*/\\1/p' | head -1"
    )


def units_of(ports: Iterable[int]) -> str:
    return " ".join(f"shoal-node@{port}" for port in ports)


def as_owner(cluster: DeployedCluster, script: str, *, if_unmarked: str = _REFUSAL) -> str:
    """Guards a script, since the address may have passed to a machine that runs other nodes."""
    mark = shlex.quote(owner_of(cluster))
    is_ours = f'[ "$(cat {OWNER})" = {mark} ] || {_REFUSAL}'
    return f"if [ -e {OWNER} ]; then {is_ours}; else {if_unmarked}; fi\n{script}"


async def on_each(machines: Iterable[Machine], work: Callable[[Machine], Awaitable[object]]) -> None:
    """Works on all machines at once. One that fails stops no other. Raises CtlError."""
    errors: list[CtlError] = []

    async def attempt(machine: Machine) -> None:
        try:
            await work(machine)
        except CtlError as error:
            errors.append(error)

    await concurrently(partial(attempt, machine) for machine in machines)
    if errors:
        raise CtlError("; ".join(sorted(e.text for e in errors)), errors[0].hint, status=errors[0].status)


async def current_release(cluster: DeployedCluster) -> str:
    """The release that the cluster's machines run; this installation if none has one."""
    for machine in cluster.machines:
        with suppress(UnreachableError):
            path = await ssh.run(machine.name, "look for Shoal", f"readlink {release.LINK} || true")
            if release.archive_of(cluster, name := PurePath(path.strip()).name).exists():
                return name
    return release.pack(cluster)


async def install(cluster: DeployedCluster, version: str, machine: Machine) -> None:
    """Installs all but the nodes. A machine that has a release keeps it."""
    units = {f"{UNITS}/{name}": (resources.files("ctl.machines") / "units" / name) for name in _UNIT_FILES}
    files = {OWNER: owner_of(cluster).encode(), AUTHORITY: cluster.authority.read_bytes()}
    user = "id shoal > /dev/null 2>&1 || useradd --system --no-create-home --shell /usr/sbin/nologin shoal"
    script = f"{user}; systemctl daemon-reload; ls {release.LINK}/complete 2> /dev/null || true"
    if not await _put(
        cluster, machine, files | {to: unit.read_bytes() for to, unit in units.items()}, script
    ):
        await renew_identity(cluster, machine)
        archive = release.archive_of(cluster, version).read_bytes()
        await ssh.run(machine.name, "install Shoal", release.install_script(version), archive)


async def renew_identity(cluster: DeployedCluster, machine: Machine) -> None:
    script = f"chown shoal {IDENTITY}.new; mv {IDENTITY}.new {IDENTITY}"
    await _put(cluster, machine, {f"{IDENTITY}.new": identity_for(cluster, machine)}, script)


async def start_services(cluster: DeployedCluster, machine: Machine) -> None:
    """Sets up the floating address and the backups, as far as the cluster has them."""
    files, script = {}, "true"
    if address := cluster.setup.address:
        interface = await ssh.run(machine.name, "find the interface", interface_script(address))
        files["/etc/shoal/keepalived.conf"] = keepalived_conf(address, interface.strip()).encode()
        script += f"; systemctl enable --now {ADDRESS_UNIT}"
    if cluster.setup.backups and machine.ip in [each.ip for each in cluster.machines[:BACKUP_MACHINES]]:
        environment = backup_environment(cluster.machines, machine, cluster.password)
        files["/etc/shoal/backup.env"] = environment.encode()
        script += f"; systemctl enable --now {BACKUP_TIMER}"
    if files:
        await _put(cluster, machine, files, script)


async def start_nodes(cluster: DeployedCluster, machine: Machine, ports: Iterable[int]) -> None:
    """Returns once they serve. Nodes that fail are turned off, or systemd would restart them for ever."""
    password = quoted(cluster.password)
    confs = {port: node_conf(cluster.setup, machine, port, password).encode() for port in ports}
    units = units_of(confs)
    log = f"journalctl -q -o cat -n 3 -t shoal-node -u {units.split()[0]} | paste -sd ' '"
    failure = f"systemctl disable --now {units}; {log} >&2; exit 1"
    script = f"systemctl enable --now {units} || {{ {failure}; }}"
    files = {f"/etc/shoal/{port}.conf": text for port, text in confs.items()}
    await _put(cluster, machine, files, script, "start the nodes")


async def control(cluster: DeployedCluster, machine: Machine, verb: str, ports: Iterable[int]) -> None:
    """`verb` is systemctl's."""
    await ssh.run(machine.name, f"{verb} the nodes", as_owner(cluster, f"systemctl {verb} {units_of(ports)}"))


async def remove_nodes(cluster: DeployedCluster, machine: Machine, ports: Iterable[int]) -> None:
    """Stops them, and deletes their data."""
    script = "\n".join(
        f"[ ! -e /etc/shoal/{port}.conf ] || systemctl disable --now {units_of([port])}\n"
        f"rm -rf /var/lib/shoal/{port} /var/lib/private/shoal/{port} /etc/shoal/{port}.conf"
        for port in ports
    )
    await ssh.run(machine.name, "remove the nodes", as_owner(cluster, script, if_unmarked="exit 0"))


async def uninstall(cluster: DeployedCluster, machine: Machine) -> str:
    """Removes all but the backups, also nodes that left while it was down. Returns a note, if one is due."""
    listing = as_owner(cluster, "ls /etc/shoal", if_unmarked="exit 0")
    if not (names := (await ssh.run(machine.name, "list the nodes", listing)).split()):
        return f"{machine.name} has no installation of {cluster.name}, so nothing was removed there."
    await remove_nodes(cluster, machine, [int(n[:-5]) for n in names if re.fullmatch(r"\d+\.conf", n)])
    files = " ".join(f"{UNITS}/{name}" for name in _UNIT_FILES)
    script = f"""[ ! -e {UNITS}/{ADDRESS_UNIT} ] || systemctl disable --now {ADDRESS_UNIT} {BACKUP_TIMER}
rm -rf {files} {release.LINK} {release.RELEASES} /etc/shoal; systemctl daemon-reload"""
    await ssh.run(machine.name, "remove Shoal", as_owner(cluster, script))
    return ""


async def _put(
    cluster: DeployedCluster,
    machine: Machine,
    files: Mapping[str, bytes],
    then: str,
    what: str = "set up Shoal",
) -> str:
    """Writes files, which only root may read unless they are public. Returns the output of `then`."""
    data = io.BytesIO()
    with tarfile.open(fileobj=data, mode="w") as archive:
        for path, content in files.items():
            entry = tarfile.TarInfo(path.lstrip("/"))
            entry.size, entry.mode = len(content), 0o644 if path.startswith(_PUBLIC) else 0o600
            archive.addfile(entry, io.BytesIO(content))
    script = f"umask 022; tar -xm -C /; sync -f /etc/shoal; {then}"
    guarded = as_owner(cluster, script, if_unmarked="true" if OWNER in files else _REFUSAL)
    return await ssh.run(machine.name, what, guarded, data.getvalue())
