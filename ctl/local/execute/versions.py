"""Records the server and version that each local node last ran, so that a start can report a change.

Shoal's own nodes run in the Python environment of the ctl that starts them, which may be newer or older than
the one they ran in before.
"""

import re
import subprocess
from collections.abc import Sequence

import trio

from ctl.core.plan.engines import INSTALLED
from ctl.core.plan.steps import Note, OnEvent
from ctl.health.plan.findings.finding import count
from ctl.local.execute import cluster as local
from ctl.local.execute.cluster import LocalCluster
from ctl.snapshot import Address, ClusterSnapshot
from node.base.version import SHOAL_VERSION

ANSWER_TIMEOUT_S = 20.0
_VERSION = re.compile(rb"(\w+)(?: server v|/Redis server .* shoal_version)=(\S+)")
"""Matches `Valkey server v=9.1.0` and `Shoal/Redis server v=8.8.0 shoal_version=…`."""


async def version_of(server: Sequence[str]) -> str | None:
    """The name and version of the server that a command starts, such as `redis 8.8.0`. Empty if the command
    cannot be run or prints no version; None if it takes too long, as on a busy machine.
    """
    with trio.move_on_after(ANSWER_TIMEOUT_S):
        try:
            done = await trio.run_process(
                [*server, "--version"], capture_stdout=True, stderr=subprocess.DEVNULL, check=False
            )
        except OSError:
            return ""
        found = _VERSION.match(done.stdout)
        return f"{found[1].decode().lower()} {found[2].decode()}" if found else ""
    return None


def servers_of(snapshot: ClusterSnapshot) -> dict[Address, str]:
    """The server name and version of each reachable member, by address."""
    return {member.address: member.server for member in snapshot.members if member.address and member.server}


def record_versions(cluster: LocalCluster, snapshot: ClusterSnapshot, on_event: OnEvent) -> LocalCluster:
    """Records what the nodes run now, reports any that ran something else, and returns the new record."""
    now = servers_of(snapshot)
    changed: dict[tuple[str, str], int] = {}
    for node in cluster.servers:
        runs = now.get(cluster.address(node), "")
        if node.ran and runs and node.ran != runs:
            changed[node.ran, runs] = changed.get((node.ran, runs), 0) + 1
    for (before, after), number in changed.items():
        verb = "runs" if number == 1 else "run"
        on_event(Note(f"{count(number, 'node')} now {verb} {after} instead of {before}."))
    if len(set(now.values())) > 1 and changed:
        on_event(Note("Other nodes run a different version: `ctl cluster upgrade` restarts them one by one."))
    elif outdated := _outdated(cluster, now):
        text = f"Shoal {SHOAL_VERSION} is installed, but {count(outdated, 'node', 'runs')} another version"
        on_event(Note(f"{text}: `ctl cluster upgrade` restarts the nodes one by one."))
    return cluster if cluster.seen(now) == cluster else local.update(cluster, lambda record: record.seen(now))


def _outdated(cluster: LocalCluster, running: dict[Address, str]) -> int:
    """How many of Shoal's own nodes would run another version after a restart."""
    own = [cluster.address(node) for node in cluster.servers if local.is_own(cluster.server_of(node))]
    return sum(running[address] != INSTALLED for address in own if address in running)
