from array import array

from node.engine.keyspace.slots import Slots

class SlotStatsReport:
    def __init__(
        self,
        counters: dict[str, array[int]],
        slots: int,
        samples: int,
        has_maps: bool,
        metric: str | None = None,
        descending: bool = False,
    ) -> None: ...
    def add(self, databases: list[Slots], bitmap: bytes, first: int, stop: int) -> None: ...
    def rows(self, databases: list[Slots], count: int) -> bytes: ...
