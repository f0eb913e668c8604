from collections.abc import Callable

from node.engine.keyspace.slots import Slots

class TableWriter:
    goes_on: bool
    keys: int

    def __init__(
        self,
        slots: Slots,
        compresses: bool,
        reader: int,
        usage: Callable[[int], tuple[int | None, int | None]] | None,
    ) -> None: ...
    def step(self, bytes_max: int) -> bytes: ...
