from collections.abc import Sequence

class Heaviest:
    def __init__(self) -> None: ...
    def record(self, key: bytes, weight: int) -> None: ...
    def first(self, count: int) -> list[tuple[bytes, int]]: ...

class KeyCosts:
    by_time: Heaviest | None
    by_bytes: Heaviest | None
    all_ns: int
    all_bytes: int
    selected_ns: int
    selected_bytes: int
    sampled_ns: int
    sampled_bytes: int
    tracked_bytes: int
    def __init__(
        self, times: bool, sizes: bool, sample_ratio: int, selected: bytes | None, seed: int
    ) -> None: ...
    def record(self, keys: Sequence[bytes], elapsed_ns: int, size: int) -> None: ...
