"""CLUSTER MIGRATION: imports that were requested on this node, as in Redis 8.

A failed import is retried every second, from the slots' current owner, until it succeeds, is cancelled, runs
out of memory, or is no longer possible as requested. All attempts have the name that IMPORT returned.

Source: Redis 8.8's replies.
"""

from dataclasses import dataclass
from functools import partial

from gossip.slots import SlotSet
from node.base.errors import CommandError
from node.cluster.service import Cluster
from node.slot_migration.importing import AOF_FAILING, OUT_OF_MEMORY
from node.slot_migration.job import MigrationJob, MigrationState, new_name
from node.slot_migration.jobs import MigrationJobs
from node.slot_migration.ownership import source_of
from node.slot_migration.target import MigrationTarget


@dataclass
class ImportTask:
    """An import requested by CLUSTER MIGRATION. `job` is the latest attempt."""

    slots: SlotSet
    job: MigrationJob


class ImportTasks:
    """The requested imports that have not ended yet."""

    def __init__(self, cluster: Cluster, jobs: MigrationJobs, target: MigrationTarget) -> None:
        self._cluster = cluster
        self._jobs = jobs
        self._target = target
        self._orders: dict[bytes, ImportTask] = {}

    def import_slots(self, slots: SlotSet, author: str) -> bytes:
        """IMPORT: starts an import and returns its name. Raises CommandError."""
        source = source_of(self._cluster, slots)
        if source.myself:
            raise CommandError(b"ERR this node is already the owner of the slot range")
        if self._target.cleans_up(slots):
            raise CommandError(b"ERR the clean-up of an earlier import of these slots is already in progress")
        for first, last in slots.ranges():
            if any(self._target.moves(slot) for slot in range(first, last + 1)):
                raise CommandError(b"ERR overlapping import exists for slot range: %d-%d" % (first, last))
        name = new_name()
        job = self._target.pull(name, slots, source)
        job.on_success = partial(self._cluster.audit.moved, slots, job.source, job.target, author)
        self._orders[name] = ImportTask(slots, job)
        return name

    def cancel(self, name: bytes | None) -> int:
        """Cancels one import that was requested here, or all; returns how many."""
        names = list(self._orders) if name is None else [name] if name in self._orders else []
        count = 0
        for each in names:
            job = self._orders.pop(each).job
            count += self._target.cancel(job, "Cancelled due to user request")
        return count

    def every_second(self) -> None:
        """Retries failed imports, except for lack of memory or disk, which each attempt would fill."""
        for name, order in list(self._orders.items()):
            if order.job.state is MigrationState.FAILED and order.job.message in (OUT_OF_MEMORY, AOF_FAILING):
                del self._orders[name]
                self._target.cancel(order.job, order.job.message)
            elif order.job.state is MigrationState.FAILED:
                self._begin_anew(name, order)
            elif order.job.ended:
                del self._orders[name]

    def _begin_anew(self, name: bytes, order: ImportTask) -> None:
        last = order.job
        try:
            source = source_of(self._cluster, order.slots)
        except CommandError as refused:
            del self._orders[name]
            self._target.cancel(last, f"Cancelled due to {refused.text.decode().removeprefix('ERR ')}")
            return
        if source.myself:
            del self._orders[name]
            self._target.cancel(last, "Cancelled due to slots owned by myself now")
            return
        try:
            order.job = self._target.pull(name, order.slots, source)
        except CommandError as refused:
            last.message = refused.text.decode("utf-8", "replace").removeprefix("ERR ")
            return
        order.job.follow(last)
        self._jobs.remove(last)
