from collections.abc import Callable

from node.client.client import Client
from node.client.table import ClientTable

KEYS: bytes

class Blocking:
    waited: dict[tuple[int, bytes], object]
    claimed: dict[tuple[int, bytes], int]
    def __init__(self, clients: ClientTable) -> None: ...
    def recheck(self, verdict: Callable[[Client, list[bytes]], bytes | None]) -> None: ...
    def count_keys_of_groups(self) -> int: ...
