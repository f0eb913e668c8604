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

class EncodedRequests:
    asking: bytes
    untracked: bytes
    multi: bytes
    multi_beside_watch: bytes
    exec: bytes
    discard: bytes
    release: bytes
    reserve: bytes
    part: bytes | None
    can_reserve: bool
    may_span_slots: bool
    timeout_ms: int
    grace_ms: int
    def usual_patience_ms(self) -> int: ...

class Routing(ReplyOrder):
    is_stale: bool
    writes_in_rounds: bool
    tracked_requests: int
    watch: WatchedKeys | None
    requests: InternalRequests
    written: WrittenSlots
    def __init__(
        self, client: Client, clients: ClientTable, owners: Owners, requests: InternalRequests
    ) -> None: ...
    def transit_bytes(self) -> int: ...
    def spans_slots(self) -> bool: ...
