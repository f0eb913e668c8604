from collections.abc import Sequence

from node.base.state import ServerState
from node.engine.keyspace.database import Keyspace

class KeyEvictor:
    spared: int
    def __init__(self, databases: Sequence[Keyspace], state: ServerState, seed: int) -> None: ...
    def choose(self, policy: str, protected: frozenset[int] = ...) -> None: ...
    def evict(self, samples: int, now_ms: int, wanted_bytes: int, most: int) -> tuple[int, int]: ...
