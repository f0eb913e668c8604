from collections.abc import Iterator

from node.engine.keyspace.slots import Slots

class SizeCounter:
    def step(self, slots: Slots, keys: int) -> bool: ...
    def sizes(self) -> Iterator[tuple[bytes, int, int]]: ...
