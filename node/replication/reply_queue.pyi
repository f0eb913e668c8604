from node.base.clock import Clock
from node.base.timetable import Timer
from node.client.guard import ReplyGuard
from node.dispatch.propagation import TurnWriter
from node.net.turns import ReplyHolder
from node.persistence.aof.buffer import AofBuffer
from node.replication.links import Links
from node.replication.stream import Stream

class HeldReplies:
    offset: int
    def release(self) -> None: ...
    def fail(self, error: bytes) -> int: ...

class ReplyQueue(ReplyHolder):
    wanted: int
    required: int
    awaited_count: int
    floor_offset: int
    confirmed_offset: int
    leads: bool
    is_short: bool
    timer: Timer | None
    read_timer: Timer | None
    file: AofBuffer
    guard: ReplyGuard
    oldest_ms: int | None
    oldest_read_ms: int | None
    has_doubtful_reads: bool
    def __init__(
        self, sender: TurnWriter, links: Links, stream: Stream, clock: Clock, guard: ReplyGuard
    ) -> None: ...
    def forget_offsets(self) -> None: ...
    def start_guard(self, *, has_record: bool) -> None: ...
    def synced(self) -> None: ...
    def release_due(self) -> None: ...
    def let_go(self, writes: list[HeldReplies]) -> None: ...
    def take_unsynced(self) -> tuple[list[HeldReplies], list[HeldReplies]]: ...
    def take_held(self, latest_ms: int | None = None) -> list[HeldReplies]: ...
    def take_reads(self, latest_ms: int | None = None) -> list[HeldReplies]: ...
