from collections.abc import Callable
from typing import Any

Selector = tuple[frozenset[int] | None, list[tuple[bytes, int]] | None]

class Patterns:
    def __init__(self, selectors: list[Selector], needed: int) -> None: ...

class PermissionCache:
    def __init__(
        self, find: Callable[[Any], bool | Patterns], find_sorting: Callable[[bytes], Patterns]
    ) -> None: ...
    def forget(self) -> None: ...
