"""A migration in Redis 8's terms: the reply of CLUSTER MIGRATION STATUS, for either protocol."""

from __future__ import annotations

from collections.abc import Iterator

from node.slot_migration.job import Job, State

_EXPORT = {
    State.CONNECTING: "connecting",
    State.AUTHENTICATING: "auth-reply",
    State.ESTABLISHING: "wait-rdbchannel",
    State.WAITING_TO_SNAPSHOT: "wait-bgsave-start",
    State.SNAPSHOTTING: "send-bulk-and-stream",
    State.STREAMING: "send-stream",
    State.WAITING_TO_PAUSE: "send-stream",
    State.PAUSED: "handoff",
    State.GRANTED: "stream-eof",
}
_IMPORT = {
    State.CONNECTING: "connecting",
    State.AUTHENTICATING: "auth-reply",
    State.ESTABLISHING: "syncslots-reply",
    State.WAIT_ACK: "syncslots-reply",
    State.RECEIVING: "accumulate-buffer",
    State.WAITING_FOR_PAUSED: "wait-stream-eof",
    State.FAILOVER_REQUESTED: "wait-stream-eof",
    State.GRANTED: "takeover",
    State.CLEANING_UP: "failed",
    State.ON_PRIMARY: "accumulate-buffer",
}
_ENDED = {State.SUCCESS: "completed", State.CANCELLED: "canceled", State.FAILED: "failed"}


def slots_text(job: Job) -> str:
    """Formats the job's slots as `0-5 7`."""
    return " ".join(f"{first}-{last}" if first != last else f"{first}" for first, last in job.slots.ranges())


def fields(job: Job) -> Iterator[tuple[str, str | int]]:
    """The fields in Redis's order. Times are Unix milliseconds, or -1 for an event that has not happened."""
    state = State.CANCELLED if job.cancelled else job.state  # also while its keys are being deleted
    is_given_up = state in (State.SUCCESS, State.CANCELLED)
    paused_ms = job.pause_ms if job.state is State.SUCCESS and not job.imports else None
    yield "id", job.name.decode("latin-1")
    yield "slots", slots_text(job)
    yield "source", job.source
    yield "dest", job.target
    yield "operation", "import" if job.imports else "migrate"
    yield "state", _ENDED.get(state) or (_IMPORT if job.imports else _EXPORT)[state]
    yield "last_error", "" if job.state is State.SUCCESS else job.message
    yield "retries", job.retries
    yield "create_time", job.created_ms
    yield "start_time", job.started_ms
    yield "end_time", job.updated_ms if is_given_up else -1
    yield "write_pause_ms", round(paused_ms or 0)
