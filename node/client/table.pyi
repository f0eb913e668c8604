from collections.abc import Callable, Iterable, Iterator

from node.base.clock import Clock
from node.base.counters import Counters
from node.base.timetable import Timetable
from node.client.blocks import Block
from node.client.client import Client
from node.client.guard import ReplyGuard

INTERNAL_ERROR: bytes

class ClientTable:
    clock: Clock
    link_count: int
    guard: ReplyGuard
    by_id: dict[int, Client]
    blocked_count: int
    deadline_count: int
    next_ids: Iterator[int]
    on_removed: list[Callable[[Client], None]]
    def __init__(
        self,
        clock: Clock,
        timers: Timetable,
        stats: Counters,
        report: Callable[[BaseException, Client | None], None],
    ) -> None: ...
    def use_unique_ids(self) -> None: ...
    def __iter__(self) -> Iterator[Client]: ...
    def add(self, client: Client) -> None: ...
    def remove(self, client: Client) -> None: ...
    def abort(self, error: BaseException, clients: Iterable[Client | None] = ()) -> None: ...
    def block(self, client: Client, block: Block) -> None: ...
    def redirect(self, client: Client, error: bytes) -> None: ...
    def retry_as(self, client: Client, argv: list[bytes]) -> None: ...
    def unblock(self, client: Client, reply: bytes) -> None: ...
    def end_block(self, client: Client) -> None: ...
