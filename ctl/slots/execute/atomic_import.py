"""Moves slots by Redis 8's atomic migration, in which the target is asked to fetch them.

`CLUSTER MIGRATION IMPORT a b …` returns the name of a task, and `STATUS ID name` its progress. The target
retries a failed task until it gets `CANCEL`, even if ctl has been killed.

Source: redis-server 8.8.
"""

from collections.abc import Sequence
from contextlib import suppress

from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.connect.polling import Polling
from ctl.slots.execute.atomic_move import (
    AtomicMover,
    JobRefusedError,
    JobUnlistedError,
    MigrationJob,
    fields_of,
    knows_atomic,
    with_cause,
)
from ctl.slots.execute.slot_move import MoveRoute
from ctl.snapshot import Address, slots_of
from gossip.slots import SlotSet
from node.resp.client import LinkError, ReplyError

IMPORT = "cluster|migration"
ENDED = ("completed", "canceled")
RETRIES_MAX = 5
BUSY = "already in progress"
"""Redis runs one migration task at a time per node, whether it is source or target."""


async def mover_class(fleet: Fleet, nodes: Sequence[Address]) -> type[AtomicMover] | None:
    """The mover for an atomic migration that all `nodes` support, or None. Raises LinkError."""
    if await knows_atomic(fleet, nodes):
        return AtomicMover
    return ImportMover if await knows_atomic(fleet, nodes, IMPORT) else None


async def tasks(fleet: Fleet, node: Address, *which: str, operation: str = "import") -> list[MigrationJob]:
    """The "import" or "migrate" tasks of `node`. Raises ReplyError, LinkError."""
    reply = await fleet.call(node, "CLUSTER", "MIGRATION", "STATUS", *(which or ("ALL",)))
    assert isinstance(reply, list), reply
    parsed = [fields_of(entry) for entry in reply]
    return [
        MigrationJob(
            fields["id"],
            fields["dest"],
            slots_of(fields["slots"]),
            fields["state"],
            fields["last_error"],
            None,
            int(fields["retries"]),
        )
        for fields in parsed
        if fields["operation"] == operation
    ]


class ImportMover(AtomicMover):
    """An `AtomicMover` whose jobs run on the target."""

    async def finish(self, target: Address, slots: SlotSet, *, cancel: bool) -> None:
        """Returns once `target` is no longer importing any of `slots`."""
        async for _ in Polling():
            if not (running := await self._running(target, slots)):
                return
            for job in running if cancel else ():
                await self._cancel(target, job)

    async def _running(self, target: Address, slots: SlotSet) -> list[MigrationJob]:
        """The imports of `slots` that have not ended. Failed ones are cancelled, or they might be retried for
        ever. One that cannot be cancelled was started by its source, and has ended.
        """
        jobs = [
            job for job in await tasks(self._fleet, target) if job.state not in ENDED and job.slots & slots
        ]
        return [job for job in jobs if job.state != "failed" or await self._cancel(target, job)]

    async def _cancel(self, target: Address, job: MigrationJob) -> bool:
        self._check_lock()
        return bool(await self._fleet.call(target, "CLUSTER", "MIGRATION", "CANCEL", "ID", job.name))

    async def _run(self, route: MoveRoute, slots: SlotSet) -> MigrationJob:
        if running := await self._running(route.target, slots):
            return await self._ended(route, running[0].name)
        return await self._ended(route, await self._begin(route, slots))

    async def _begin(self, route: MoveRoute, slots: SlotSet) -> str:
        bounds: Sequence[int] = [number for pair in slots.ranges() for number in pair]
        async for _ in Polling():
            self._check_lock()
            try:
                name = await self._fleet.call(route.target, "CLUSTER", "MIGRATION", "IMPORT", *bounds)
                break
            except ReplyError as error:
                if BUSY not in str(error):
                    raise JobRefusedError(route.target, "CLUSTER MIGRATION IMPORT", error) from error
        assert isinstance(name, bytes), name
        return name.decode()

    async def _ended(self, route: MoveRoute, name: str) -> MigrationJob:
        given_up: MigrationJob | None = None  # cancelling a task replaces its message
        async for _ in Polling():
            matches = await tasks(self._fleet, route.target, "ID", name)
            if not matches:
                raise JobUnlistedError(route.target)
            job = matches[0]
            if job.state == "completed":
                return job._replace(state="success")
            if job.state == "canceled":
                break
            if job.state == "failed" and BUSY not in job.message and given_up is None:
                job = await self._explained(route, job)
                if job.retries >= RETRIES_MAX or job.would_fail_again:
                    given_up = job
                    await self._cancel(route.target, job)
        return given_up or job

    async def _explained(self, route: MoveRoute, job: MigrationJob) -> MigrationJob:
        with suppress(LinkError, ReplyError):
            for export in await tasks(self._fleet, route.source, "ID", job.name, operation="migrate"):
                return with_cause(job, route.source, export.message)
        return job
