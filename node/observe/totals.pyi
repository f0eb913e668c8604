from collections.abc import Sequence

from node.engine.keyspace.database import Keyspace

class KeyspaceTotals:
    hits: int
    misses: int
    expired_keys: int
    expired_fields: int
    stale_percent: float
    stale_hashes_percent: float

    def __init__(self, databases: Sequence[Keyspace]) -> None: ...
    def add_up(self) -> None: ...
    def keyspace(self) -> list[tuple[str, str]]: ...
