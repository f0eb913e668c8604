from collections.abc import Callable

from node.client.client import Client
from node.client.table import ClientTable
from node.dispatch.patterns import Patterns

class Channels:
    by_channel: dict[bytes, dict[Client, None]]
    by_pattern: dict[bytes, dict[Client, None]]
    by_slot: dict[int, dict[bytes, dict[Client, None]]]
    patterns: Patterns
    clients: ClientTable
    forward: Callable[[bytes, bytes, bool], None] | None
    queued: int
    subscriber_count: int
    def __init__(self, clients: ClientTable) -> None: ...
    def receive(self, channel: bytes, message: bytes, sharded: bool = False) -> None: ...
    def forget(self, client: Client) -> None: ...
    def leave_slots(self, is_ours: Callable[[int], bool]) -> None: ...
