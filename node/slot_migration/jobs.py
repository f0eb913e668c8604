"""The table of a node's migrations: those in progress, the latest finished ones, and overall counters."""

from collections.abc import Iterator

from gossip.slots import SlotSet
from node.config import table as directives
from node.config.config import Config
from node.observe.info import Derived, Of, Sources
from node.observe.log import Log
from node.slot_migration.job import Clock, MigrationJob, MigrationState


class MigrationJobs:
    """Iterates over jobs, the newest first. `unix_ms` gives the time."""

    def __init__(self, config: Config, log: Log, unix_ms: Clock) -> None:
        self._config = config
        self._log = log
        self._unix_ms = unix_ms
        self._jobs: list[MigrationJob] = []
        self._succeeded = self._failed = 0
        self._last_pause_ms = self._longest_pause_ms = 0.0

    def __iter__(self) -> Iterator[MigrationJob]:
        return iter(self._jobs)

    def add(
        self, name: bytes, slots: SlotSet, state: MigrationState, *, imports: bool, source: str, target: str
    ) -> MigrationJob:
        """Adds a job. Without `source` and `target` it is a replica's record: see MigrationJob."""
        now_ms = self._unix_ms()
        job = MigrationJob(
            name=name,
            imports=imports,
            slots=slots,
            source=source,
            target=target,
            state=state,
            created_ms=now_ms,
            log=self._log,
            clock=self._unix_ms,
        )
        job.on_end.append(lambda: self._count(job))
        self._jobs.insert(0, job)
        return job

    def remove(self, job: MigrationJob) -> None:
        """Removes a job that a retry has replaced."""
        if job in self._jobs:
            self._jobs.remove(job)

    def find(self, name: bytes) -> MigrationJob | None:
        """The latest job with this name."""
        return next((job for job in self._jobs if job.name == name), None)

    def _count(self, job: MigrationJob) -> None:
        self._succeeded += job.state is MigrationState.SUCCESS
        self._failed += job.state is not MigrationState.SUCCESS
        if job.pause_ms is not None:
            self._last_pause_ms = job.pause_ms
            self._longest_pause_ms = max(self._longest_pause_ms, job.pause_ms, job.longest_pause_ms)

    def trim(self) -> None:
        """Drops the oldest finished jobs beyond cluster-slot-migration-log-max-len."""
        over = len(self._jobs) - self._config[directives.CLUSTER_SLOT_MIGRATION_LOG_MAX_LEN]
        if over > 0:
            for job in [each for each in reversed(self._jobs) if each.ended][:over]:
                self._jobs.remove(job)

    def info(self) -> Sources:
        """Counts of imports and exports since startup, and the pause times of exports."""
        return {
            "slot_migrations_succeeded": Of(self, "_succeeded"),
            "slot_migrations_failed": Of(self, "_failed"),
            "slot_migration_last_pause_ms": Derived(round, Of(self, "_last_pause_ms")),
            "slot_migration_longest_pause_ms": Derived(round, Of(self, "_longest_pause_ms")),
        }
