from node.base.clock import Clock
from node.dataset.database import Policy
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
    position_prefix: bytes
    position_offset: int
    is_position_due: bool
    buffer_bytes: int
    shared_bytes: int
    def __init__(self, clock: Clock, stream: Sink, policy: Policy) -> None: ...
    def annotate(self, line: bytes) -> None: ...
    def flush(self) -> None: ...
    def write(self) -> None: ...
    def write_out(self) -> str: ...
    def drop_pending(self) -> None: ...
    def begin_file(self) -> None: ...
