from collections.abc import Callable, Iterable

from node.client.client import Client
from node.dispatch.tracked_keys import TrackedKeys

CHANNEL: bytes

class Invalidation:
    keys: TrackedKeys
    clients: dict[int, Client]
    audiences: dict[bytes, object]
    keys_max: int
    on_too_many: Callable[[], None]
    on_failure: Callable[[Exception, Iterable[Client]], None]
    def __init__(self, clients: dict[int, Client]) -> None: ...
    def has_too_many(self) -> bool: ...
    def hear(self, client: Client, prefixes: list[bytes]) -> None: ...
    def ignore(self, client: Client, prefixes: list[bytes]) -> None: ...
    def forget(self, key: bytes) -> None: ...
    def all_changed(self) -> None: ...
