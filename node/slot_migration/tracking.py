"""Tracks a primary's imports on its replica.

ESTABLISH and FINISH arrive in the primary's stream (a Redis 8 primary sends ASM-TASK for both). Between them,
commands for the named slots are staged here, as on the primary. If the replica is promoted with an import
open, the cluster's map decides. If it now owns the slots, its primary took them over before it died, and the
staged keys become visible; otherwise they are deleted. If the stream reports success but the map still names
the source as the owner, `node.slot_migration.takeover_recovery` decides.
"""

import time
from collections.abc import Callable
from dataclasses import dataclass

from gossip.slots import SlotSet
from node.base.errors import CommandError
from node.base.timers import Timers
from node.client.client import Client
from node.cluster.service import Cluster
from node.dataset.database import Database
from node.slot_migration import protocol
from node.slot_migration.job import MigrationJob, MigrationState
from node.slot_migration.jobs import MigrationJobs
from node.slot_migration.ownership import owned
from node.slot_migration.staging import Propagate, Staging, StagingError
from node.slot_migration.takeover_recovery import TakeoverRecovery
from node.slot_migration.target import MigrationTarget

POLL_MS = 50


@dataclass
class TrackedImport:
    """One import. Without `staging` it has succeeded, at the monotonic time `ended_s`."""

    job: MigrationJob
    source: str
    staging: Staging | None
    ended_s: float = 0.0


class ImportTracker:
    """All tracked imports. While any is open, this sees the requests of the primary's client first.

    `target` publishes and deletes staged keys. `on_published` gets their slots, which a lagging replica
    may have served for a while.
    """

    def __init__(
        self,
        cluster: Cluster,
        *,
        jobs: MigrationJobs,
        target: MigrationTarget,
        succession: TakeoverRecovery,
        propagate: Propagate,
        timers: Timers,
    ) -> None:
        self._cluster = cluster
        self._jobs = jobs
        self._target = target
        self._succession = succession
        self._propagate = propagate
        self._timers = timers
        self.on_published: list[Callable[[SlotSet], None]] = []
        self._is_resolving = False  # whether imports from before the start are open
        self._link: Client | None = None
        self._tracked: dict[bytes, TrackedImport] = {}
        self._queued: list[tuple[Staging, Database, list[bytes]]] = []

    @property
    def is_staging(self) -> bool:
        return bool(self._open_ones())

    def stages(self, slot: int) -> bool:
        return any(slot in each.job.slots for each in self._open_ones())

    def _open_ones(self) -> list[TrackedImport]:
        return [each for each in self._tracked.values() if each.staging is not None]

    # The primary's stream

    def follow(self, client: Client) -> None:
        """Sets the new client that represents the primary."""
        self._link, self._queued = client, []
        self._choose()

    def _choose(self) -> None:
        if self._link is not None:
            self._link.intercept = self._take if self.is_staging else None

    def _take(self, args: list[bytes]) -> bool:
        """Stages a request if an import covers its key. Raises CommandError if it cannot be applied.

        A transaction's requests wait for its EXEC: if the link breaks earlier, the primary sends them again.
        """
        link = self._link
        assert link is not None
        db = link.database  # unlike `link.db`, this follows a queued SELECT
        for tracked in self._tracked.values():
            if tracked.staging is not None and tracked.staging.owns(db, args):
                self._queued.append((tracked.staging, db, args))
                if not link.in_transaction:
                    self._stage_queued(link)
                return True
        if self._queued and args[0].upper() == b"EXEC":
            self._stage_queued(link)
        return False

    def _stage_queued(self, link: Client) -> None:
        queued, self._queued = self._queued, []
        try:
            for staging, db, args in queued:
                staging.apply(link, args, db)
        except StagingError as error:
            link.discard_transaction()
            raise CommandError(b"ERR Slot import: %b" % str(error).encode()) from None

    def establish(self, client: Client, args: list[bytes]) -> None:
        """ESTABLISH: our primary starts an import. Raises CommandError."""
        order = protocol.read_establish(args, lambda _slot: None)
        job = self._jobs.add(
            order.name, order.slots, MigrationState.ON_PRIMARY, imports=True, source="", target=""
        )
        self.add(job, order.source, self._target.new_staging(order.slots))
        self.follow(client)
        self._propagate(0, args)

    def finish(self, client: Client, args: list[bytes]) -> None:
        """FINISH: an import of our primary has ended. Raises CommandError."""
        if not client.from_primary:
            raise CommandError(b"ERR CLUSTER SYNCSLOTS FINISH should only be used by a primary")
        ended = protocol.read_finish(args)
        tracked = self._tracked.get(ended.name)
        if tracked is None or tracked.staging is None:
            raise CommandError(b"ERR No such slot migration job")
        self._end(tracked, success=ended.success, why=ended.message)
        self._propagate(0, args)

    def task(self, args: list[bytes]) -> None:
        """CONF ASM-TASK: a Redis 8 primary reports the state of an import. Raises CommandError."""
        task = protocol.read_task(args[4])
        tracked = self._tracked.get(task.name)
        if tracked is not None and tracked.staging is not None:
            if task.state in ("completed", "failed"):
                self._end(tracked, success=task.state == "completed", why="")
        elif task.imports and task.state not in ("completed", "failed"):
            job = self._jobs.add(
                task.name, task.slots, MigrationState.ON_PRIMARY, imports=True, source="", target=""
            )
            self.add(job, task.source, self._target.new_staging(task.slots))
        self._propagate(0, args)

    def adopt_template(self, hint: list[bytes]) -> None:
        """Our primary passes on a template of an import. All imports share it."""
        for tracked in self._tracked.values():
            if tracked.staging is not None:
                tracked.staging.adopt_template(hint)
                return

    def add(self, job: MigrationJob, source: str, staging: Staging) -> None:
        """Tracks an import whose end the primary will report."""
        self._tracked[job.name] = TrackedImport(job, source, staging)
        self._choose()

    def _end(self, tracked: TrackedImport, *, success: bool, why: str) -> None:
        """Ends an import, on FINISH or an equivalent event."""
        staging, tracked.staging = tracked.staging, None
        assert staging is not None
        tracked.ended_s = time.monotonic()
        if success:
            tracked.job.keys = self._target.publish(staging)
            tracked.job.finish(MigrationState.SUCCESS, why)
            for callback in self.on_published:
                callback(staging.slots)
        else:
            self._tracked.pop(tracked.job.name, None)
            tracked.job.finish(MigrationState.FAILED, why)
        self._choose()

    # Events

    def promoted(self) -> None:
        """Resolves the tracked imports, after this node has become a primary."""
        state = self._cluster.core.state
        for tracked in self._take_all():
            job = tracked.job
            mine = owned(job.slots, state.me.slots)
            if tracked.staging is not None and mine:
                self._end(tracked, success=True, why="A failover occurred after the hand-over")
                self._propagate(0, protocol.finish_args(job, success=True))
            elif tracked.staging is not None:
                job.message = "A failover occurred during slot import"
                self._target.delete(job, tracked.staging)
            else:
                self._succession.inherit(job, tracked.source, tracked.ended_s)

    def restarted(self) -> None:
        """Resolves open imports after a start as a primary.

        Imports that its AOF leaves open were interrupted when the previous process ended.
        """
        self.resolve_open()
        self._is_resolving = self.is_staging
        if self._is_resolving:
            self._timers.after(POLL_MS, self.restarted)

    def routes_changed(self) -> None:
        """Slots that turn out to be ours need their keys before they are served."""
        if self._is_resolving:
            self.resolve_open()

    def resolve_open(self) -> None:
        """Resolves open imports after a restart. Their keys can be deleted, unless the process died while
        taking over the slots. In that case other nodes may know of the claim, and the source has deleted its
        keys. Yet our AOF lacks the claim, and so does nodes.conf if the disk lost its last version. So the
        keys stay until all primaries have answered, and told us what we claimed
        (`gossip.ownership.lost_claims`).
        """
        state = self._cluster.core.state
        if not state.me.is_primary:
            return
        for tracked in self._take_all():
            job, staging = tracked.job, tracked.staging
            if staging is None:
                continue
            if owned(job.slots, state.me.slots):
                self._end(tracked, success=True, why="The process was restarted at the hand-over")
                self._propagate(0, protocol.finish_args(job, success=True))
            elif self._cluster.core.knows_owners(job.slots):
                job.message = "Process restarted"
                self._target.delete(job, staging)
            else:
                self._tracked[job.name] = tracked

    def _take_all(self) -> list[TrackedImport]:
        """Removes and returns all tracked imports, and forgets the primary's client."""
        tracked = list(self._tracked.values())
        self._tracked.clear()
        self._choose()
        self._link, self._queued = None, []
        return tracked

    def data_replaced(self) -> None:
        """Drops the staged keys, which a full sync has made obsolete."""
        for tracked in self._open_ones():
            self._end(tracked, success=False, why="Full resynchronization occurred")
