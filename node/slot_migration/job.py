"""A migration as operators see it: what moves from where to where, how far it is, how it ended.

The states and their names are Valkey 9's. Where two Shoal nodes do more than Valkey (they abandon a pause and
try again), they go back to an earlier state.
"""

import secrets
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from enum import Enum

from gossip.slots import SlotSet
from node.observe.log import Log

REPLICA_WAIT_S = 10
"""How long a hand-over in the durable mode waits for a replica that seems to be gone."""

Clock = Callable[[], int]
"""Unix time in milliseconds."""


class MigrationState(Enum):
    """A migration's state, as GETSLOTMIGRATIONS shows it."""

    # an import, which may start in the first states of an export
    WAIT_ACK = "waiting-for-ack"
    RECEIVING = "receiving-snapshot"
    WAITING_FOR_PAUSED = "waiting-for-paused"
    FAILOVER_REQUESTED = "failover-requested"
    CLEANING_UP = "cleaning-up"
    ON_PRIMARY = "occurring-on-primary"

    # an export
    CONNECTING = "connecting"
    AUTHENTICATING = "reading-auth-response"
    ESTABLISHING = "reading-establish-response"
    WAITING_TO_SNAPSHOT = "waiting-to-snapshot"
    SNAPSHOTTING = "snapshotting"
    STREAMING = "replicating"
    WAITING_TO_PAUSE = "waiting-to-pause"
    PAUSED = "failover-paused"

    # both
    GRANTED = "failover-granted"

    # the end
    SUCCESS = "success"
    CANCELLED = "cancelled"
    FAILED = "failed"


ENDED = frozenset((MigrationState.SUCCESS, MigrationState.CANCELLED, MigrationState.FAILED))


def new_name() -> bytes:
    """Returns a name for a migration: 40 random hexadecimal digits."""
    return secrets.token_hex(20).encode()


def ranges_text(slots: SlotSet) -> str:
    """Formats slots as `0-5 7-7`, with two numbers even for one slot."""
    return " ".join(f"{first}-{last}" for first, last in slots.ranges())


@dataclass(eq=False, repr=False)
class MigrationJob:
    """A migration as operators see it.

    Times are Unix milliseconds. `pause_ms` is how long the source paused writes in the hand-over (None before
    that). `pauses` counts all pauses, and `longest_pause_ms` is the longest abandoned one. `keys` counts the
    snapshot's keys (for an import: the keys received), `sent_bytes` the bytes sent over the link. `cow_bytes`
    is the peak size of the snapshot's buffers, once it has ended (0 for an import).

    Without `source` and `target`, the job is a replica's record of its primary's import.
    """

    name: bytes
    imports: bool
    slots: SlotSet
    source: str
    target: str
    state: MigrationState
    created_ms: int
    log: Log
    clock: Clock
    started_ms: int = 0
    updated_ms: int = 0
    acked_ms: int = 0
    message: str = ""
    pause_ms: float | None = None
    pauses: int = 0
    longest_pause_ms: float = 0.0
    sent_bytes: int = 0
    keys: int = 0
    cow_bytes: int = 0
    retries: int = 0  # earlier attempts, which had the same name
    cancelled: bool = False  # it will end as CANCELLED
    on_end: list[Callable[[], None]] = field(default_factory=list)
    on_success: Callable[[], None] | None = None  # a retry inherits it

    def __post_init__(self) -> None:
        self.started_ms = self.updated_ms = self.acked_ms = self.created_ms

    @property
    def ended(self) -> bool:
        return self.state in ENDED

    @property
    def tracking_only(self) -> bool:
        return not self.target

    @property
    def label(self) -> str:
        """The job's description in log lines."""
        kind, other = ("import", f"source_node_id: {self.source or 'unknown'}") if self.imports else (
            "export", f"target_node_id: {self.target}")  # fmt: skip
        name = self.name.decode("ascii", "backslashreplace")
        return f"{{name: {name}, operation: {kind}, {other}, slots: {ranges_text(self.slots)}}}"

    def move(self, state: MigrationState) -> None:
        """Moves to the next state; use `finish` for a final state."""
        assert not self.ended, f"{self.label} is over"
        before, self.state = self.state, state
        self.updated_ms = self.clock()
        self.log.verbose(f"Slot migration {self.label} state transition: {before.value} -> {state.value}")

    def finish(self, state: MigrationState, message: str = "") -> None:
        """Moves to a final state, with a message for the operator."""
        self.message = message
        self.move(state)
        text = f"Slot migration {self.label} finished. State: {state.value}, Message: {message or 'none'}"
        if self.pause_ms is not None:
            text += f", Pause: {self.pause_ms:.1f} ms"
        (self.log.warning if state is MigrationState.FAILED else self.log.notice)(text)
        if state is MigrationState.SUCCESS and self.on_success is not None:
            self.on_success()
        for callback in self.on_end:
            callback()
        self.on_end.clear()  # they refer to the job

    def follow(self, last: MigrationJob) -> None:
        """Makes this job a retry of the failed job `last`."""
        self.created_ms, self.retries, self.message = last.created_ms, last.retries + 1, last.message
        self.on_success = last.on_success

    def withdraw(self, message: str) -> None:
        """Marks a failed job as cancelled: it will not be retried."""
        self.state, self.message = MigrationState.CANCELLED, message

    def fields(self) -> Iterator[tuple[str, str | int]]:
        """The fields of GETSLOTMIGRATIONS: Valkey's in its order, and then ours."""
        yield "name", self.name.decode("latin-1")
        yield "operation", "IMPORT" if self.imports else "EXPORT"
        yield "slot_ranges", ranges_text(self.slots)
        if not self.tracking_only:
            yield "target_node", self.target
            yield "source_node", self.source
        yield "create_time", self.created_ms // 1000
        yield "last_update_time", self.updated_ms // 1000
        yield "last_ack_time", self.acked_ms // 1000
        yield "state", self.state.value
        yield "message", self.message
        yield "cow_size", self.cow_bytes
        yield "pause_ms", -1 if self.pause_ms is None else round(self.pause_ms)
        yield "pauses", self.pauses
        yield "keys", self.keys
        yield "sent_bytes", self.sent_bytes
