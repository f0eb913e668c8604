from collections import deque
from collections.abc import Callable

from node.base.clock import Clock
from node.base.counters import Counters
from node.base.timetable import Timer
from node.client.client import Client, HeldReplies
from node.replication.confirmation import Confirmation
from node.replication.replicas import Replica, Replicas
from node.replication.stream import Stream

class Link:
    client: Client
    is_online: bool
    is_streaming: bool
    starts_on_ack: bool
    has_loaded: bool
    ack_offset: int
    synced_offset: int
    ack_ms: int
    def __init__(self, client: Client) -> None: ...

class AckWaiter:
    def cancel(self) -> None: ...

class Links:
    by_id: dict[int, Replica]
    on_ack: list[Callable[[], None]]
    def ask(self, synced: bool = False) -> None: ...
    def count(self, offset: int) -> int: ...
    def count_synced(self, offset: int) -> int: ...
    def wait(self, offset: int, count: int, callback: Callable[[int], None]) -> AckWaiter: ...
    def acknowledged_by(self, count: int) -> int: ...

class ReplyQueue:
    held: deque[HeldReplies]
    wanted: int
    required: int
    leads: bool
    is_short: bool
    timer: Timer | None
    write_out: Callable[[], str]
    def __init__(self, links: Links, stream: Stream, clock: Clock) -> None: ...
    def hold(self, replies: HeldReplies) -> None: ...

class Sender:
    replicas: Replicas
    confirmation: Confirmation
    offset_held_until_ms: int
    offset_held: bool
    has_too_few: bool
    def __init__(self, replicas: Links, stream: Stream, clock: Clock, stats: Counters) -> None: ...
    def flush(self, *, with_next: bool = False) -> None: ...
    def acknowledged(self, client: Client, offset: int, synced_offset: int = -1) -> bool: ...
