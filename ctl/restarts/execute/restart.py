"""Stops and restarts nodes: those of a local cluster directly, others with the operator's commands."""

from collections.abc import Sequence
from typing import Protocol

import trio

from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.connect.polling import Polling
from ctl.core.execute.connect.shell import run_shell
from ctl.errors import CtlError
from ctl.local.execute import cluster as local
from ctl.local.execute.cluster import LocalCluster, LocalNode
from ctl.local.execute.save_state import save_state
from ctl.snapshot import Member, parse_info
from node.resp.client import LinkError, ReplyError

COMMAND_TIMEOUT_S = 120.0
READY_TIMEOUT_S = 60.0


class Restarter(Protocol):
    """Stops and starts nodes. Every method may raise CtlError."""

    def check(self, member: Member) -> None: ...
    async def stop(self, member: Member) -> None: ...
    async def start(self, member: Member) -> None: ...


class LocalRestarter:
    """Restarts processes that ctl has started."""

    def __init__(self, cluster: LocalCluster, fleet: Fleet) -> None:
        self._cluster, self._fleet = cluster, fleet

    def check(self, member: Member) -> None:
        local_node(self._cluster, member)

    async def stop(self, member: Member) -> None:
        node = local_node(self._cluster, member)
        await save_state(self._cluster, [node], self._fleet)
        if await local.stop([node]):
            raise CtlError(f"{member.name} did not exit when asked to")

    async def start(self, member: Member) -> None:
        assert member.address is not None, "a local node has one"
        await start_again(self._cluster, [member.address.port], self._fleet)


class StopStartCommands:
    """Shell commands that stop a node and start it."""

    def __init__(self, stop: str, start: str) -> None:
        self._stop, self._start = stop, start

    def check(self, member: Member) -> None:
        """Does nothing: a command cannot be checked before it is run."""

    async def stop(self, member: Member) -> None:
        await run_command(self._stop, member)

    async def start(self, member: Member) -> None:
        await run_command(self._start, member)


class RestartCommand:
    """One shell command that stops a node and starts it, as `systemctl restart` does.

    It may wait while the node saves and loads its data, so `timeout_s` can extend its time.
    """

    def __init__(self, command: str, fleet: Fleet, timeout_s: float) -> None:
        self._command, self._fleet, self._timeout_s = command, fleet, timeout_s
        self._run_before = ""

    def check(self, member: Member) -> None:
        """Does nothing: a command cannot be checked before it is run."""

    async def stop(self, member: Member) -> None:
        """Runs the command, which also starts the node again."""
        self._run_before = await run_id_of(self._fleet, member)
        await run_command(self._command, member, self._timeout_s)

    async def start(self, member: Member) -> None:
        """Returns once a new process answers."""
        async for _ in Polling(READY_TIMEOUT_S):
            if await run_id_of(self._fleet, member) not in ("", self._run_before):
                return
        raise CtlError(
            f"after the command no new process answers at {member.name}", "The command must restart $NODE."
        )


async def run_id_of(fleet: Fleet, member: Member) -> str:
    """The run id of the process that answers, even if it is still loading; empty if none answers."""
    assert member.address is not None, "it answered"
    try:
        reply = await fleet.call(member.address, "INFO", "server")
    except LinkError, ReplyError:
        return ""
    return parse_info(reply.decode()).get("run_id", "") if isinstance(reply, bytes) else ""


def local_node(cluster: LocalCluster, member: Member) -> LocalNode:
    """Finds a member's local node. Raises CtlError for a member that ctl did not start."""
    fresh = local.load(cluster.directory) or cluster
    found = next((node for node in fresh.nodes if fresh.address(node) == member.address), None)
    if found is None or not found.running:
        raise CtlError(
            f"{member.name} is not a process of the cluster in {cluster.directory}",
            "ctl only signals processes that it has started. Name one of those.",
        )
    return found


async def start_again(cluster: LocalCluster, ports: Sequence[int], fleet: Fleet) -> None:
    """Starts the stopped nodes among `ports`, and returns once they answer."""
    fresh = local.load(cluster.directory) or cluster
    down = [node for node in fresh.nodes if node.port in ports and not node.running]
    fresh = local.launch(fresh, down)
    started = [node for node in fresh.nodes if node.port in {node.port for node in down}]
    try:
        with trio.fail_after(READY_TIMEOUT_S):
            await local.wait_ready(fresh, started, fleet)
    except trio.TooSlowError:
        raise CtlError(f"a node does not answer {READY_TIMEOUT_S:g} s after its start") from None


async def run_command(command: str, member: Member, min_timeout_s: float = 0.0) -> None:
    """Runs `command` in a shell, with the member's `variables_of`. Raises CtlError if it fails."""
    what, timeout_s = f"the command for {member.name}", max(COMMAND_TIMEOUT_S, min_timeout_s)
    await run_shell(command, variables_of(member), what, timeout_s=timeout_s, asks=True)


def variables_of(member: Member) -> dict[str, str]:
    """The environment that names a member to the operator's commands."""
    assert member.address is not None, "it answered"
    host, port = member.address.host, str(member.address.port)
    return {
        "NODE": str(member.address),
        "NODE_HOST": host,
        "NODE_PORT": port,
        "NODE_ID": member.node_id,
        "DRILL_NODE": str(member.address),
        "DRILL_HOST": host,
        "DRILL_PORT": port,
        "DRILL_NODE_ID": member.node_id,
    }
