from collections.abc import Callable

from node.engine.events import EventClass

class Changes:
    log: list[tuple[EventClass, bytes, bytes, int]]
    expired: list[tuple[int, list[bytes]]]
    rewritten: list[tuple[int, list[bytes]]] | None
    expired_logged: int
    parts: dict[int, list[bytes]]
    sinks: list[Callable[[int, bytes], None]]
    on_flush: list[Callable[[], None]]
    total: int
    records_new: bool
    records_replaced: bool
    records_parts: bool
    on_missed: Callable[[bytes, int], None] | None
    def __bool__(self) -> bool: ...
    def clear(self) -> None: ...
    def fields_expired(self, db_index: int, key: bytes, fields: list[bytes], was_last: bool) -> None: ...
