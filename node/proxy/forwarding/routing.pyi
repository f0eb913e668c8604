from node.client.client import Client
from node.client.table import ClientTable
from node.proxy.forwarding.reply_order import ReplyOrder
from node.proxy.peers.requests import InternalRequests
from node.proxy.sessions.transactions import WatchedKeys

def slot_tag(slot: int) -> bytes: ...

class Owners:
    version: int
    forwarded_count: int
    def assign(self, first: int, last: int, number: int) -> None: ...
    def number_of(self, slot: int) -> int: ...

class NumberedLinks:
    def clear_cache(self) -> None: ...

class WrittenSlots:
    def add(self, slot: int) -> None: ...
    def add_all(self) -> None: ...
    def clear(self) -> None: ...
    def bitmap(self) -> bytes: ...
    def has_any(self, bitmap: bytes) -> bool: ...

class Routing(ReplyOrder):
    is_stale: bool
    skips_tracking: bool
    is_in_rounds: bool
    tracked_requests: int
    watch: WatchedKeys | None
    def __init__(
        self,
        client: Client,
        clients: ClientTable,
        owners: Owners,
        written: WrittenSlots,
        requests: InternalRequests,
    ) -> None: ...
