from collections.abc import Callable

from node.base.clock import Clock
from node.persistence.aof.appender import Appender

class AofBuffer:
    fed: int
    written_fed: int
    written_offset: int
    size_bytes: int
    appender: Appender | None
    unwritten: bytes
    write_error: str
    sync_error: str
    stamps: bool
    postpones: bool
    sync_due_s: float
    has_unwritten: bool
    buffer_bytes: int
    def __init__(self, clock: Clock, offset: Callable[[], int]) -> None: ...
    def feed(self, db_index: int, data: bytes) -> None: ...
    def flush(self) -> None: ...
    def write(self, force: bool = False) -> None: ...
    def write_out(self) -> str: ...
    def drop_pending(self) -> None: ...
    def begin_file(self) -> None: ...
