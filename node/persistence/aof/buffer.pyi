from node.base.clock import Clock
from node.dispatch.propagation import Sink
from node.persistence.aof.appender import Appender

class AofBuffer(Sink):
    fed: int
    written_fed: int
    written_offset: int
    size_bytes: int
    appender: Appender | None
    write_error: str
    sync_error: str
    stamps: bool
    postpones: bool
    sync_due_s: float
    buffer_bytes: int
    shared_bytes: int
    def __init__(self, clock: Clock, stream: Sink) -> None: ...
    def flush(self) -> None: ...
    def write(self) -> None: ...
    def write_out(self) -> str: ...
    def drop_pending(self) -> None: ...
    def begin_file(self) -> None: ...
