from collections.abc import Callable
from typing import Any

from node.engine.events import EventClass

class Changes:
    log: list[tuple[EventClass, bytes, bytes, int]]
    expired: list[tuple[int, list[bytes]]]
    rewritten: list[tuple[int, list[bytes]]] | None
    expired_logged: int
    sinks: list[Any]
    on_flush: list[Callable[[], None]]
    total: int
    records_new: bool
    records_replaced: bool
    records_parts: bool
    records_missed: bool
    def __bool__(self) -> bool: ...
    def clear(self) -> None: ...
    def missed(self, db: int, key: bytes) -> None: ...
