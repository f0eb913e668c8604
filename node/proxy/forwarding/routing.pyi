from node.client.client import Client
from node.client.table import ClientTable
from node.proxy.forwarding.owners import Owners
from node.proxy.forwarding.reply_order import ReplyOrder
from node.proxy.peers.requests import InternalRequests
from node.proxy.sessions.transactions import WatchedKeys

def slot_tag(slot: int) -> bytes: ...

class WrittenSlots:
    def add(self, slot: int) -> None: ...
    def add_all(self) -> None: ...
    def clear(self) -> None: ...
    def bitmap(self) -> bytes: ...
    def has_any(self, bitmap: bytes) -> bool: ...

class Routing(ReplyOrder):
    is_stale: bool
    is_in_rounds: bool
    tracked_requests: int
    watch: WatchedKeys | None
    requests: InternalRequests
    written: WrittenSlots
    def __init__(
        self, client: Client, clients: ClientTable, owners: Owners, requests: InternalRequests
    ) -> None: ...
    def spans_slots(self) -> bool: ...
