from collections.abc import Iterable
from typing import TypeVar

T = TypeVar("T")

class CallCounts:
    calls: int
    total_ns: int
    failed: int
    rejected: int
    exclusive_ns: int
    forwarded: int
    internal: int
    internal_ns: int

    def add(self, elapsed_ns: int) -> None: ...
    def forget(self) -> None: ...
    def info_text(self) -> str: ...
    def percentiles_ns(self, wanted: Iterable[float]) -> list[int]: ...
    def histogram_us(self) -> list[tuple[int, int]]: ...

def those_called(counts: list[CallCounts], commands: list[T], or_forwarded: bool = False) -> list[T]: ...
