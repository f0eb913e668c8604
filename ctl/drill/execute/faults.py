"""Injects and heals faults.

A `Fault` is checked first (is it allowed, is it possible), then injected and healed. `heal` may be called at
any time, even twice or after an incomplete injection. Processes of a local cluster get signals. A remote
cluster needs the operator's commands, or DEBUG FAULT if its nodes allow that. A DEBUG FAULT expires by
itself. If ctl is killed, a shell that it has left behind resumes a paused node, or runs the heal command.
"""

import signal
from collections.abc import Collection
from functools import partial
from typing import Protocol

from ctl.core.execute.connect.fleet import Fleet, concurrently
from ctl.core.execute.connect.shell import DeadMansSwitch
from ctl.drill.plan.drill import Drill
from ctl.errors import CtlError, UnreachableError, UsageError
from ctl.local.execute.cluster import LocalCluster
from ctl.local.execute.processes import Process, send_signal, terminate
from ctl.local.execute.proxy_port import leave_shared_port
from ctl.restarts.execute.restart import local_node, run_command, start_again, variables_of
from ctl.snapshot import Address, Member
from node.resp.client import LinkError, ReplyError

LONGER_MS = 10_000  # a fault that is never healed expires this long after its planned end
_DEBUG_HINT = (
    "Start the nodes with enable-debug-command yes (`ctl cluster create --node-option "
    "enable-debug-command=yes`); redis-server nodes cannot do it."
)


class Fault(Protocol):
    """A fault that a drill injects and heals. Every method may raise CtlError."""

    async def check(self) -> None: ...
    async def inject(self) -> None: ...
    async def heal(self) -> None: ...


class KillFault:
    """Kills a node with SIGKILL; healing restarts it."""

    def __init__(self, cluster: LocalCluster, member: Member, fleet: Fleet) -> None:
        self._cluster, self._member, self._fleet = cluster, member, fleet
        self._port = 0
        self._killed: list[Process] = []

    async def check(self) -> None:
        self._port = local_node(self._cluster, self._member).port

    async def inject(self) -> None:
        process = local_node(self._cluster, self._member).process
        assert process is not None, "it runs"
        send_signal(process, signal.SIGKILL)
        self._killed = [process]

    async def heal(self) -> None:
        await terminate(self._killed, timeout_s=0, kill=True)  # a dying process would count as running
        await start_again(self._cluster, [self._port], self._fleet)


class PauseFault:
    """Suspends a node with SIGSTOP; healing sends SIGCONT."""

    def __init__(self, cluster: LocalCluster, member: Member, fleet: Fleet) -> None:
        self._cluster, self._member, self._fleet = cluster, member, fleet
        self._switches: list[DeadMansSwitch] = []

    async def check(self) -> None:
        local_node(self._cluster, self._member)

    async def inject(self) -> None:
        await leave_shared_port(self._fleet, self._address)
        self._switches.append(DeadMansSwitch(f"kill -CONT {self._process.pid}", {}))
        send_signal(self._process, signal.SIGSTOP)

    async def heal(self) -> None:
        try:
            send_signal(self._process, signal.SIGCONT)
        finally:
            while self._switches:
                self._switches.pop().release()
        await leave_shared_port(self._fleet, self._address, 0)

    @property
    def _address(self) -> Address:
        return self._cluster.address(local_node(self._cluster, self._member))

    @property
    def _process(self) -> Process:
        process = local_node(self._cluster, self._member).process
        assert process is not None, "it runs"
        return process


class ShellFault:
    """Runs the operator's commands in a shell, once per victim. The variables DRILL_NODE (host:port),
    DRILL_HOST, DRILL_PORT and DRILL_NODE_ID identify the victim.
    """

    def __init__(self, drill: Drill, fault: str, heal: str) -> None:
        self._drill, self._fault, self._heal = drill, fault, heal
        self._harmed: list[tuple[Member, DeadMansSwitch]] = []

    async def check(self) -> None:
        """A command cannot be checked before it is run."""

    async def inject(self) -> None:
        for member in self._drill.victims:
            self._harmed.append((member, DeadMansSwitch(self._heal, variables_of(member))))
            await run_command(self._fault, member)

    async def heal(self) -> None:
        harmed, self._harmed = self._harmed, []
        try:
            for member, _ in harmed:
                await run_command(self._heal, member)
        finally:
            for _, switch in harmed:
                switch.release()


class DebugFault:
    """Runs DEBUG FAULT on nodes that allow it. `args` has each node's arguments; `last` get theirs last."""

    def __init__(
        self, args: dict[Address, tuple[str | int, ...]], fleet: Fleet, last: Collection[Address] = ()
    ) -> None:
        self._args, self._fleet, self._last = args, fleet, last

    async def check(self) -> None:
        """Raises CtlError naming a node that does not allow it, UnreachableError."""
        await concurrently(partial(self._debug, node, "STATUS") for node in self._args)

    async def inject(self) -> None:
        for nodes in (self._args.keys() - self._last, self._last):
            await concurrently(partial(self._debug, node, *self._args[node]) for node in nodes)

    async def heal(self) -> None:
        """Heals all reachable nodes, then raises the first error, if any."""
        failed: list[CtlError] = []

        async def one(node: Address) -> None:
            try:
                await self._debug(node, "HEAL")
            except CtlError as error:
                failed.append(error)

        await concurrently(partial(one, node) for node in self._args)
        if failed:
            raise failed[0]

    async def _debug(self, node: Address, *args: str | int) -> None:
        try:
            await self._fleet.call(node, "DEBUG", "FAULT", *args)
        except ReplyError as error:
            raise CtlError(
                f"{node} does not allow DEBUG FAULT ({error.text.split('.')[0]})", _DEBUG_HINT
            ) from None
        except LinkError as error:
            raise UnreachableError(str(error)) from error


def partition(drill: Drill, fleet: Fleet) -> DebugFault:
    """A fault that cuts every node off from the nodes on all other sides.

    The majority is told last. Otherwise a primary could lose its replica while it still reaches the voters.
    It would take the replica out of the in-sync nodes, and then nobody could replace it.
    """
    for_ms = round(drill.duration_s * 1000) + LONGER_MS
    args: dict[Address, tuple[str | int, ...]] = {}
    for side in drill.sides:
        others = [member for other in drill.sides if other is not side for member in other]
        peers = [name for member in others for name in (member.node_id, str(member.address))]
        for member in side:
            assert member.address is not None, "a drill is of nodes that answer"
            args[member.address] = ("CUT-OFF", for_ms, "DARK", *peers)
    majority = () if drill.majority is None else drill.sides[drill.majority]
    return DebugFault(args, fleet, [member.address for member in majority if member.address])


def slow_disk(drill: Drill, fleet: Fleet) -> DebugFault:
    """A fault that delays every disk sync on the victims."""
    for_ms = round(drill.duration_s * 1000) + LONGER_MS
    args = ("SLOW-SYNC", drill.sync_delay_ms, for_ms)
    return DebugFault({member.address: args for member in drill.victims if member.address}, fleet)


def fault_for(
    drill: Drill,
    cluster: LocalCluster | None,
    fleet: Fleet,
    fault_command: str | None,
    heal_command: str | None,
) -> Fault:
    """The `Fault` for this drill. Raises UsageError if there is no way to inject it."""
    if (fault_command is None) != (heal_command is None):
        raise UsageError(
            "--fault-command and --heal-command must be given together", "A drill has to undo its fault."
        )
    if fault_command is not None and heal_command is not None:
        return ShellFault(drill, fault_command, heal_command)
    if drill.kind == "partition":
        return partition(drill, fleet)
    if drill.kind == "slow-disk":
        return slow_disk(drill, fleet)
    if cluster is None:
        raise UsageError(
            f"ctl did not start these nodes, so it cannot run {drill.kind} by itself",
            "Give --fault-command and --heal-command; they find the node in $DRILL_NODE.",
        )
    return (KillFault if drill.kind == "kill" else PauseFault)(cluster, drill.victims[0], fleet)
