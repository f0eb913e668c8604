from typing import Any

class DefragCycle:
    hits: int
    misses: int
    key_hits: int
    key_misses: int
    def __init__(self, databases: list[Any], moves_all: bool) -> None: ...
    def skip_rest(self) -> None: ...
    def run(self, slice_us: int) -> bool: ...
