"""Checks that a machine can run nodes, before anything is changed."""

import platform
from collections.abc import Sequence
from functools import partial
from ipaddress import ip_address

from ctl.core.execute.connect.fleet import concurrently
from ctl.errors import CtlError, UsageError
from ctl.machines.execute import ssh
from ctl.machines.execute.certificates import require_usable
from ctl.machines.execute.install import OWNER, interface_script, owner_of
from ctl.machines.execute.record import DeployedCluster
from ctl.machines.execute.release import LINK, PYTHON
from ctl.machines.plan import (
    BUS_OFFSET,
    FIRST_PORT,
    METRICS_OFFSET,
    NODES_PER_MACHINE,
    PROXY_PORT,
    READY_PORT,
    Machine,
    Setup,
)

_PROGRAMS = ("systemctl", "useradd", "tar", "ip", "ss", PYTHON)
_FACTS = f"""set +e
echo "ip=$(echo "$SSH_CONNECTION" | cut -d' ' -f3)"
echo "processor=$(uname -m)"
echo "python=$(readlink -f "$(command -v {PYTHON})")"
echo "owner=$(cat {OWNER} 2> /dev/null)"
echo "files=$(ls -d {LINK} /etc/shoal/* /var/lib/shoal/* 2> /dev/null | head -1)"
echo "ports=$(ss -Hltn | sed -E 's/^([^ ]+ +){{3}}[^ ]*:([0-9]+) .*/\\2/' | xargs)"
"""


async def check_machines(cluster: DeployedCluster, names: Sequence[str]) -> list[Machine]:
    """Returns the machines, without nodes. Raises one CtlError for the problems of all."""
    found: dict[str, Machine | CtlError] = {}

    async def check(name: str) -> None:
        try:
            found[name] = await _check(cluster, name)
        except CtlError as error:
            found[name] = error

    await concurrently(partial(check, name) for name in names)
    if errors := [error for name in names if isinstance(error := found[name], CtlError)]:
        hint = " ".join(dict.fromkeys([*(error.hint for error in errors), "Nothing was changed."])).strip()
        raise CtlError("; ".join(error.text for error in errors), hint, status=errors[0].status)
    machines = [machine for name in names if isinstance(machine := found[name], Machine)]
    ips = [each.ip for each in machines]
    if twice := next((ip for ip in ips if ips.count(ip) > 1), None):
        raise CtlError(f"the machine {twice} is named twice", "Copies must be on different machines.")
    if cluster.machines and cluster.has_own_certificate:
        own, new = str(cluster.own_identity), [ip for ip in ips if cluster.find(ip) is None]
        try:
            require_usable(own, own, str(cluster.authority), new)
        except UsageError as error:
            hint = "First install one that names it, with `ctl cluster rotate-certificates --new-cert FILE`."
            raise UsageError(error.text, hint) from None
    return machines


async def _check(cluster: DeployedCluster, name: str) -> Machine:
    address = cluster.setup.address
    programs = " ".join((*_PROGRAMS, *(("keepalived",) if address else ())))
    script = _FACTS + f'for p in {programs}; do command -v $p > /dev/null || echo "lacks=$p"; done\n'
    script += f'echo "interface=$({interface_script(address)})"' if address else ""
    output = await ssh.run(name, "run a command", script)
    facts = dict(line.partition("=")[::2] for line in output.splitlines())
    if "lacks" in facts:
        raise CtlError(f"{name} lacks {facts['lacks']}", "Install it there.")
    if facts["processor"] != platform.machine():
        raise CtlError(
            f"{name} is {facts['processor']}, and this machine {platform.machine()}",
            "ctl copies its own installation, so run it on a machine like the others.",
        )
    if facts["python"].startswith(("/home/", "/root/")):
        raise CtlError(
            f"{name} has {PYTHON} in a home folder, which nodes may not read", "Install it for all users."
        )
    if not facts["ip"] or ip_address(facts["ip"]).is_loopback or facts["ip"] == address:
        raise CtlError(f"{name} is not reached at an address of its own", "Name it as the other machines do.")
    if address and not facts["interface"]:
        raise CtlError(f"{address} is not in a network of {name}", "--address takes a free address there.")
    if not (cluster.find(facts["ip"]) and facts["owner"] == owner_of(cluster)):
        _require_unused(name, facts, setup=cluster.setup)
    return Machine(name, facts["ip"])


def _require_unused(name: str, facts: dict[str, str], *, setup: Setup) -> None:
    if facts["files"]:
        raise CtlError(
            f"{name} has {facts['files']} from another installation",
            "ctl never overwrites one. Remove it first.",
        )
    offsets = (0, BUS_OFFSET, *((METRICS_OFFSET,) if setup.metrics else ()))
    needed = {
        PROXY_PORT,
        *(FIRST_PORT + at + offset for at in range(NODES_PER_MACHINE) for offset in offsets),
    }
    needed |= {READY_PORT} if setup.balancer else set()
    if taken := needed.intersection(map(int, facts["ports"].split())):
        raise CtlError(f"port {min(taken)} of {name} is in use", "Stop the program that has it.")
