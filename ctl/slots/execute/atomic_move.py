"""Moves slots by atomic migration: the nodes do the work; ctl starts it, watches it and reports the result.

`CLUSTER MIGRATESLOTS SLOTSRANGE a b … NODE id` makes the source stream a snapshot of the slots and then the
writes to them, and hand all of them over in one step; clients never see ASK. A failed or cancelled job
leaves its slots on the source. CLUSTER GETSLOTMIGRATIONS lists the jobs, on the source as EXPORT and on the
target as IMPORT; only the end that gave up knows why. A job continues when ctl is killed, so a resumed move
first looks for a job that is already running.

Source: the pages of these commands, Valkey 9.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import NamedTuple

import trio

from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.connect.polling import Polling
from ctl.core.execute.read.databases import require_databases
from ctl.core.execute.read.gather import ask, refused
from ctl.core.execute.read.memory import memory_remedy
from ctl.errors import CtlError, UnreachableError
from ctl.inspection import parse_map, text_of
from ctl.slots.execute.slot_move import MovedKeys, MoveRoute, agreed
from ctl.snapshot import Address, slots_of
from ctl.text import slots_named
from gossip.slots import SlotSet
from node.resp.client import LinkError, Reply, ReplyError

MIGRATESLOTS = "cluster|migrateslots"
HANDOVER_S = 0.02
TRIES_MAX = 3
ENDED = ("success", "failed", "cancelled", "canceled")
_REMEDIES = {
    "cannot write its AOF": "Repair the target's disk. The source still has these slots.",
    "replicas did not acknowledge": "Bring that shard's replicas back, or add one: "
    "`ctl cluster add-node --replica-of NODE`.",
}
LASTING_CAUSES = (*_REMEDIES, "OOM", "Failed to process", "does not have the command", "could not run")
"""Parts of the nodes' messages for failures that another attempt would only repeat."""
_LINK_LOST = ("Connection lost", "Main channel", "RDB channel")
PAUSE_FIELDS = ("pause_ms", "pause_duration_ms", "handover_pause_ms")


class JobRefusedError(CtlError):
    """A node would not start a migration."""

    def __init__(self, node: Address, command: str, reply: ReplyError) -> None:
        error = refused(node, command, reply)
        super().__init__(error.text, error.hint)


class TargetFullError(CtlError):
    """The target has run out of memory, and the source still has the slots."""


class JobUnlistedError(CtlError):
    """A node no longer lists the migration. Valkey drops its list when it syncs after its last slot has
    moved.
    """

    def __init__(self, node: Address) -> None:
        super().__init__(f"{node} no longer lists the migration that it started")


class MigrationJob(NamedTuple):
    """A migration as a node reports it. `pause_ms` is None if the node does not report it."""

    name: str
    target_id: str
    slots: SlotSet
    state: str
    message: str
    pause_ms: float | None
    retries: int = 0

    @property
    def ended(self) -> bool:
        return self.state in ENDED

    @property
    def would_fail_again(self) -> bool:
        return any(cause in self.message for cause in LASTING_CAUSES)

    @property
    def remedy(self) -> str:
        known = (remedy for cause, remedy in _REMEDIES.items() if cause in self.message)
        return next(known, "The logs of both nodes may say more.")


async def knows_atomic(fleet: Fleet, nodes: Sequence[Address], name: str = MIGRATESLOTS) -> bool:
    """Whether all `nodes` have the command that starts a migration. Raises LinkError."""
    for node in nodes:
        try:
            reply = await fleet.call(node, "COMMAND", "INFO", name)
        except ReplyError:
            return False
        if not isinstance(reply, list) or not reply or not reply[0]:
            return False
    return True


async def exports(fleet: Fleet, source: Address) -> list[MigrationJob]:
    """The export jobs of `source`. Raises ReplyError, LinkError."""
    jobs = await _listed(fleet, source)
    return [_job(fields) for fields in jobs if fields.get("operation", "").upper() == "EXPORT"]


async def _listed(fleet: Fleet, node: Address) -> list[dict[str, str]]:
    """The node's migrations. Retries while it is loading, as a source does after losing its last slot."""
    async for _ in Polling():
        try:
            reply = await fleet.call(node, "CLUSTER", "GETSLOTMIGRATIONS")
            break
        except ReplyError as error:
            if error.code != "LOADING":
                raise
    assert isinstance(reply, list), reply
    return [fields_of(entry) for entry in reply]


def with_cause(job: MigrationJob, other_end: Address, message: str) -> MigrationJob:
    """A failed job, with what the other end reports about it. An end that has only seen its link break has
    nothing to add.
    """
    if not message or message.startswith(_LINK_LOST):
        return job
    own = "" if job.message.startswith(_LINK_LOST) else f"{job.message}; "
    return job._replace(message=f"{own}{other_end} reports: {message}")


def fields_of(entry: Reply) -> dict[str, str]:
    """Turns a flat list of names and values into a dict."""
    assert isinstance(entry, list), entry
    return {name: text_of(value) for name, value in parse_map(entry).items()}


def _job(fields: dict[str, str]) -> MigrationJob:
    pause = next((fields[name] for name in PAUSE_FIELDS if name in fields), None)
    return MigrationJob(
        fields["name"],
        fields["target_node"],
        slots_of(fields["slot_ranges"]),
        fields["state"].lower(),
        fields.get("message", ""),
        float(pause) if pause else None,
    )


class AtomicMover:
    """Moves groups of slots, one job per group. `check_lock` and `on_moved` are as for `KeyMover`."""

    def __init__(
        self,
        fleet: Fleet,
        on_moved: Callable[[MovedKeys], None] = lambda _: None,
        *,
        check_lock: Callable[[], None],
    ) -> None:
        self._fleet = fleet
        self._on_moved = on_moved
        self._check_lock = check_lock

    async def move(self, route: MoveRoute, slots: Sequence[int]) -> None:
        """Moves `slots`, atomically for clients. Raises CtlError if the nodes give up, UnreachableError.

        Slots that the target owns already are left alone.
        """
        wanted = SlotSet(slots)
        failures = 0
        try:
            await require_databases(self._fleet, route.source, route.target)
            while left := wanted & (await ask(self._fleet, route.source)).myself.slots:
                try:
                    job = await self._run(route, left)
                except JobRefusedError, JobUnlistedError:
                    if await self._have_any_arrived(route, left):
                        continue
                    raise
                if job.state == "success":
                    self._on_moved(MovedKeys(pause_ms=job.pause_ms))
                    await trio.sleep(HANDOVER_S)
                    continue
                failures += 1
                if failures == TRIES_MAX or job.would_fail_again:
                    text = f"{route.source} did not hand over {slots_named(left)}: {job.message or job.state}"
                    if "OOM" in job.message:
                        raise TargetFullError(text, await memory_remedy(self._fleet, route.target))
                    raise CtlError(text, job.remedy)
        except LinkError as error:
            raise UnreachableError(
                str(error), "Run `ctl cluster resume` when the node or its replica answers."
            ) from error
        self._on_moved(MovedKeys(slots=len(wanted)))

    async def _have_any_arrived(self, route: MoveRoute, slots: SlotSet) -> bool:
        """Whether the target owns some of `slots`. If so, it waits until the source knows.

        The target takes slots over before the source hears of it, so a job may be refused as needless.
        """
        arrived = SlotSet()
        with suppress(LinkError, ReplyError):
            arrived = slots & (await ask(self._fleet, route.target)).myself.slots
        if arrived:
            await agreed(self._fleet, [route.source], dict.fromkeys(arrived, route.target_id))
        return bool(arrived)

    async def finish(self, source: Address, slots: SlotSet, *, cancel: bool) -> None:
        """Returns once `source` is no longer exporting any of `slots`.

        With `cancel`, running jobs are cancelled if they all lie within `slots` (a node can only cancel all
        its jobs at once). Otherwise it waits for them.
        """
        running = [job for job in await exports(self._fleet, source) if not job.ended]
        if cancel and running and not any(job.slots - slots for job in running):
            self._check_lock()
            await self._fleet.call(source, "CLUSTER", "CANCELSLOTMIGRATIONS")
        async for _ in Polling():
            if not any(not job.ended and job.slots & slots for job in await exports(self._fleet, source)):
                return

    async def _run(self, route: MoveRoute, slots: SlotSet) -> MigrationJob:
        """Waits for one job for `slots` to end: one that is already running, or else a new one."""
        jobs = await exports(self._fleet, route.source)
        running = [job for job in jobs if not job.ended and job.slots & slots]
        for job in running:
            if job.target_id != route.target_id:
                raise CtlError(
                    f"{route.source} is already handing {slots_named(job.slots)} over to {job.target_id[:8]}",
                    "Wait for it, or cancel it with CLUSTER CANCELSLOTMIGRATIONS.",
                )
        if running:
            return await self._ended(route, running[0].name)
        known = {job.name for job in jobs}
        self._check_lock()
        bounds: list[int] = [number for pair in slots.ranges() for number in pair]
        try:
            await self._fleet.call(
                route.source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", *bounds, "NODE", route.target_id
            )
        except ReplyError as error:
            raise JobRefusedError(route.source, "CLUSTER MIGRATESLOTS", error) from error
        started = [
            job
            for job in await exports(self._fleet, route.source)
            if job.name not in known and job.target_id == route.target_id and job.slots == slots
        ]
        if not started:
            raise JobUnlistedError(route.source)
        return await self._ended(route, started[0].name)

    async def _ended(self, route: MoveRoute, name: str) -> MigrationJob:
        async for _ in Polling():
            jobs = {job.name: job for job in await exports(self._fleet, route.source)}
            if name not in jobs:
                raise JobUnlistedError(route.source)
            if (job := jobs[name]).ended:
                break
        return await self._explained(route, job) if job.state == "failed" else job

    async def _explained(self, route: MoveRoute, job: MigrationJob) -> MigrationJob:
        """The failed job, with the target's account if it answers. Waits until it has deleted the keys."""
        with suppress(LinkError, ReplyError):
            async for _ in Polling():
                listed = {each["name"]: each for each in await _listed(self._fleet, route.target)}
                if not (fields := listed.get(job.name)):
                    break
                if fields["state"] != "cleaning-up":
                    return with_cause(job, route.target, fields.get("message", ""))
        return job
