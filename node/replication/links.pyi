from collections.abc import Callable

from node.client.client import Client
from node.replication.replicas import Replica

class Link:
    client: Client
    is_online: bool
    is_observer: bool
    starts_on_ack: bool
    has_loaded: bool
    counts: bool
    is_awaited: bool
    proven_offset: int
    ack_offset: int
    synced_offset: int
    ack_ms: int
    may_spill: bool
    position: int
    def __init__(self, client: Client) -> None: ...

class Links:
    all: list[Replica]
    on_ack: list[Callable[[], None]]
    ack_count: int
    def ask(self, synced: bool = False) -> None: ...
    def count(self, offset: int) -> int: ...
    def count_synced(self, offset: int) -> int: ...
