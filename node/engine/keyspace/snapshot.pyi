from collections.abc import Iterable

from node.engine.keyspace.database import Keyspace

class Encoder: ...

class KeySnapshot:
    key_count: int
    keys_done: int
    room_bytes: int
    is_frozen: bool

    def __init__(
        self,
        databases: Iterable[Keyspace],
        encoder: Encoder,
        slots: Iterable[int] | None = None,
        is_frozen: bool = False,
    ) -> None: ...
    @property
    def goes_on(self) -> bool: ...
    @property
    def is_urgent(self) -> bool: ...
    @property
    def memory_bytes(self) -> int: ...
    @property
    def is_exact(self) -> bool: ...
    def step(self, seconds: float, bytes_max: int, keys_max: int = -1) -> None: ...
    def take(self) -> tuple[bytes, int, bytes]: ...
    def cancel(self) -> None: ...
