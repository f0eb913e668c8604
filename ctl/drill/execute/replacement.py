"""Destroys nodes one at a time, and waits for an autopilot to replace each.

    redundancy is whole and the autopilot has settled → hold it off → look again → destroy → release it

The hold keeps the autopilot from changing the cluster after the last look, and from restarting a killed node
whose files are not removed yet. This fault cannot be healed, so an interrupted drill destroys nothing more,
and still waits for the repair.
"""

import signal
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import NoReturn

import trio

from ctl.autopilot.execute.loop import Autopilot
from ctl.autopilot.plan.log import Entry
from ctl.autopilot.plan.spec import Spec
from ctl.changes.execute.change import ChangeTarget
from ctl.changes.execute.journal.autopilot_status import holding_autopilot, read_holds, read_status
from ctl.changes.plan.autopilot_status import AutopilotStatus
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.gather import gather, pause_after
from ctl.core.plan.steps import Note, OnEvent, Waiting
from ctl.drill.execute.clients import now_ms
from ctl.drill.plan.drill import Drill
from ctl.drill.plan.records import DrillRecords, NodeDestroyed, RedundancyRestored, VerdictNote
from ctl.drill.plan.redundancy import (
    Shape,
    is_given_up,
    lagging,
    missing_redundancy,
    require_expendable,
    unsettled,
)
from ctl.drill.plan.timeline import TimelineEvent
from ctl.errors import CtlError, UnreachableError
from ctl.local.execute import cluster as local
from ctl.local.execute.cluster import LocalCluster
from ctl.local.execute.kept_files import move_kept_copies
from ctl.local.execute.node_files import remove_tree
from ctl.local.execute.processes import send_signal
from ctl.restarts.execute.restart import local_node, run_command
from ctl.snapshot import Member, role_of

LOOK_EVERY_S = 0.1
PATIENCE_S = 1.0
LONG_WAIT_S = 10.0


@asynccontextmanager
async def running_autopilot(where: ChangeTarget, spec: Spec, on_event: OnEvent) -> AsyncIterator[None]:
    """Runs an autopilot during the block."""

    def show(entry: Entry) -> None:
        if entry.kind in ("blocked", "failed"):
            on_event(Note(": ".join(filter(None, (f"autopilot {entry.kind}", entry.text, entry.reason)))))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(Autopilot(where, spec, show).run)
        yield
        nursery.cancel_scope.cancel()


@dataclass(frozen=True, slots=True)
class Destroyer:
    """Destroys a node with the operator's `fault` command, or else as a process of `cluster`.

    Every method may raise CtlError.
    """

    cluster: LocalCluster | None
    fault: str | None
    on_event: OnEvent

    def check(self, member: Member) -> None:
        if self.fault is None and self.cluster is not None:
            home = self.cluster.node_directory(local_node(self.cluster, member))
            if home.is_symlink():
                raise CtlError(
                    f"{home} is a symbolic link, which ctl does not remove", "Give --fault-command."
                )

    async def destroy(self, member: Member) -> None:
        if self.fault is not None:
            await run_command(self.fault, member)
            return
        assert self.cluster is not None, "the verb asks for a command otherwise"
        node = local_node(self.cluster, member)
        assert node.process is not None, "it runs"
        move_kept_copies(self.cluster, node, self.on_event)
        send_signal(node.process, signal.SIGKILL)
        with trio.CancelScope(shield=True):
            if left := await local.stop([node]):
                raise CtlError(f"cannot stop process {left[0]}")
            try:
                await trio.to_thread.run_sync(remove_tree, self.cluster.node_directory(node))
            except OSError as error:
                raise CtlError(f"cannot remove {error.filename}: {error.strerror}") from error


class NodeReplacement:
    """The `Fault` of `ctl drill replace-nodes`. Each wait may take `timeout_s`.

    `on_members` gets the nodes that answer, since in the end none of the original ones does.
    """

    def __init__(
        self,
        drill: Drill,
        *,
        destroyer: Destroyer,
        heal_command: str | None,
        fleet: Fleet,
        records: DrillRecords,
        timeout_s: float,
        on_event: OnEvent,
        on_members: Callable[[Sequence[Member]], None],
        interrupted: trio.Event,
    ) -> None:
        self._victims, self._snapshot = drill.victims, drill.snapshot
        self._destroyer, self._fleet, self._records = destroyer, fleet, records
        self._timeout_s, self._interrupted = timeout_s, interrupted
        self._on_event, self._on_members = on_event, on_members
        self._heal_command = heal_command
        self._shape: Shape | None = None
        self._destroyed: set[str] = set()
        self._actions: set[tuple[float, str]] = set()
        self._timed_out: CtlError | None = None
        self.unreplaced: Member | None = None

    async def check(self) -> None:
        """Waits until the autopilot has settled, and takes the cluster's shape then as the declared one."""
        for member in self._victims:
            self._destroyer.check(member)
        try:
            await self._wait(settled=True)
        except CtlError as error:
            raise CtlError(error.text, "No node was destroyed. See `ctl cluster status`.") from None
        self._shape = Shape.of(self._snapshot)

    async def inject(self) -> None:
        """Replaces the victims. An error ends that early, and goes into the report."""
        try:
            for member in self._victims:
                while member.node_id not in self._destroyed:
                    await self._wait(settled=True)
                    if self._interrupted.is_set():
                        return
                    await self._replace(member)
        except CtlError as error:
            if error is not self._timed_out:
                self._records.add(VerdictNote(f"The drill stopped early: {error.text}."))

    async def heal(self) -> None:
        """Provides the spare after a command that failed half-way. Only the autopilot repairs."""
        if self.unreplaced and self.unreplaced.node_id not in self._destroyed:
            await self._provide_spare(self.unreplaced)

    async def until_settled(self) -> None:
        """Waits for the declared shape. Raises CtlError, at once if an earlier wait has timed out."""
        if self._timed_out:
            raise self._timed_out
        await self._wait(settled=True)
        self.unreplaced = None
        self._records.add(VerdictNote(f"The cluster has its declared shape: {self._shape}."))

    async def _replace(self, victim: Member) -> None:
        """Destroys the node and waits for redundancy, unless the last look finds a reason not to start."""
        async with holding_autopilot(self._fleet.credentials, self._snapshot, "a drill"):
            if len(await read_holds(self._fleet, [view.address for view in self._snapshot.views])) > 1:
                raise CtlError("another drill is running")
            if await self._look() or self._interrupted.is_set():
                return
            before = self._snapshot
            if (member := before.member(victim.node_id)) is None:
                raise CtlError(f"{victim.name} has left the cluster")
            require_expendable(before, member)
            self.unreplaced, at_ms = member, now_ms()
            await self._destroyer.destroy(member)
            self._records.add(NodeDestroyed(member.name, role_of(before, member), at_ms))
            self._destroyed.add(member.node_id)
        await self._provide_spare(member)
        await self._wait(settled=False)
        self.unreplaced = None
        new = tuple(each.name for each in self._snapshot.members if each.node_id not in before.identities)
        self._records.add(RedundancyRestored(new, now_ms()))
        self._on_event(Note(f"{member.name} is replaced ({len(self._destroyed)} of {len(self._victims)})"))

    async def _provide_spare(self, member: Member) -> None:
        """Runs the operator's command for an empty node, once the cluster has failed over."""
        if self._heal_command is None:
            return
        with trio.move_on_after(self._timeout_s) as scope:
            while True:
                await self._look()
                found = self._snapshot.member(member.node_id)
                has_survived = found and found.reachable and member.node_id not in self._destroyed
                if found is None or has_survived or is_given_up(self._snapshot, found):
                    break
                self._on_event(Waiting(f"the cluster still relies on {member.name}"))
                await pause_after(self._snapshot.views, LOOK_EVERY_S)
        if scope.cancelled_caught:
            self._time_out(f"the cluster still relies on {member.name}, so --heal-command was not run")
        await run_command(self._heal_command, member)

    async def _wait(self, *, settled: bool) -> None:
        """Waits for full redundancy, and with `settled` also for the autopilot. Raises CtlError."""
        reason = "the nodes do not answer"
        first_whole: Sequence[Member] = ()
        long_at_s = trio.current_time() + LONG_WAIT_S
        with trio.move_on_after(self._timeout_s):
            while True:
                missing = await self._look()
                first_whole = () if missing else first_whole or self._snapshot.primaries
                missing = missing or lagging(self._snapshot, first_whole)
                status = await read_status(self._fleet, self._snapshot)
                self._record_actions(status)
                busy = unsettled(status)
                if not (missing or (settled and busy)):
                    return
                reason = "; ".join(filter(None, (missing, busy)))
                self._on_event(Waiting(reason, may_last=trio.current_time() > long_at_s))
                await pause_after(self._snapshot.views, LOOK_EVERY_S)
        self._time_out(reason)

    def _time_out(self, reason: str) -> NoReturn:
        self._timed_out = CtlError(f"timed out after {self._timeout_s:g} s: {reason}")
        raise self._timed_out

    async def _look(self) -> str:
        """Takes a snapshot, and returns what its redundancy lacks."""
        seeds = [member.address for member in self._snapshot.members if member.address]
        try:
            ours = await gather(self._fleet, seeds, patience_s=PATIENCE_S)
        except UnreachableError as error:
            return error.text
        self._snapshot = ours
        self._on_members([member for member in ours.members if member.reachable])
        return missing_redundancy(ours, self._shape, self._destroyed)

    def _record_actions(self, status: AutopilotStatus) -> None:
        """Adds new actions to the timeline as they are seen, since the autopilot may have another clock."""
        for action in status.actions:
            text = f"{action.title} failed: {action.error}" if action.error else action.title
            if (action.at_s, text) not in self._actions and self._destroyed:
                self._records.add(TimelineEvent(now_ms(), "autopilot", "step", text, "poll"))
            self._actions.add((action.at_s, text))
