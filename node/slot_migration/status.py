"""A migration in Redis 8's terms: the reply of CLUSTER MIGRATION STATUS, for either protocol."""

from collections.abc import Iterator

from node.slot_migration.job import MigrationJob, MigrationState

_EXPORT = {
    MigrationState.CONNECTING: "connecting",
    MigrationState.AUTHENTICATING: "auth-reply",
    MigrationState.ESTABLISHING: "wait-rdbchannel",
    MigrationState.WAITING_TO_SNAPSHOT: "wait-bgsave-start",
    MigrationState.SNAPSHOTTING: "send-bulk-and-stream",
    MigrationState.STREAMING: "send-stream",
    MigrationState.WAITING_TO_PAUSE: "send-stream",
    MigrationState.PAUSED: "handoff",
    MigrationState.GRANTED: "stream-eof",
}
_IMPORT = {
    MigrationState.CONNECTING: "connecting",
    MigrationState.AUTHENTICATING: "auth-reply",
    MigrationState.ESTABLISHING: "syncslots-reply",
    MigrationState.WAIT_ACK: "syncslots-reply",
    MigrationState.RECEIVING: "accumulate-buffer",
    MigrationState.WAITING_FOR_PAUSED: "wait-stream-eof",
    MigrationState.FAILOVER_REQUESTED: "wait-stream-eof",
    MigrationState.GRANTED: "takeover",
    MigrationState.CLEANING_UP: "failed",
    MigrationState.ON_PRIMARY: "accumulate-buffer",
}
_ENDED = {
    MigrationState.SUCCESS: "completed",
    MigrationState.CANCELLED: "canceled",
    MigrationState.FAILED: "failed",
}


def slots_text(job: MigrationJob) -> str:
    """Formats the job's slots as `0-5 7`."""
    return " ".join(f"{first}-{last}" if first != last else f"{first}" for first, last in job.slots.ranges())


def fields(job: MigrationJob) -> Iterator[tuple[str, str | int]]:
    """The fields in Redis's order. Times are Unix milliseconds, or -1 for an event that has not happened."""
    state = MigrationState.CANCELLED if job.cancelled else job.state  # also while its keys are being deleted
    is_given_up = state in (MigrationState.SUCCESS, MigrationState.CANCELLED)
    paused_ms = job.pause_ms if job.state is MigrationState.SUCCESS and not job.imports else None
    yield "id", job.name.decode("latin-1")
    yield "slots", slots_text(job)
    yield "source", job.source
    yield "dest", job.target
    yield "operation", "import" if job.imports else "migrate"
    yield "state", _ENDED.get(state) or (_IMPORT if job.imports else _EXPORT)[state]
    yield "last_error", "" if job.state is MigrationState.SUCCESS else job.message
    yield "retries", job.retries
    yield "create_time", job.created_ms
    yield "start_time", job.started_ms
    yield "end_time", job.updated_ms if is_given_up else -1
    yield "write_pause_ms", round(paused_ms or 0)
