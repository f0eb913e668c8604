from random import Random
from typing import Any

from node.engine.keyspace.slots import Slots
from node.engine.keyspace.use_clock import UseClock

class Pool:
    def __init__(self, uses: UseClock, rng: Random) -> None: ...
    def choose(self, volatile: bool, order: str) -> None: ...
    def offer(self, database: int, slot: int, table: Any, key: bytes, now_ms: int) -> None: ...
    def evict(
        self,
        databases: list[Slots],
        drawn: list[tuple[int, int]],
        samples: int,
        now_ms: int,
        wanted_bytes: int,
        most: int,
    ) -> tuple[list[tuple[int, bytes, bool]], int]: ...
