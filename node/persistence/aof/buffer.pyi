from collections.abc import Callable

from node.base.clock import Clock
from node.dataset.database import Policy
from node.dispatch.propagation import Sink
from node.persistence.aof.appender import Appender
from node.persistence.aof.syncer import Syncer

class AofBuffer(Sink):
    fed: int
    written_fed: int
    written_offset: int
    synced_fed: int
    kept_fed: int
    size_bytes: int
    appender: Appender | None
    syncer: Syncer | None
    syncing: bool
    sync_age_s: float
    on_synced: list[Callable[[], None]]
    write_error: str
    sync_error: str
    stamps: bool
    postpones: bool
    syncs_each_write: bool
    ignores_errors: bool
    sync_due_s: float
    last_stall_s: float
    stalls: int
    position_prefix: bytes
    position_offset: int
    is_position_due: bool
    before_position: Callable[[], None] | None
    history: bytes
    is_history_due: bool
    buffer_bytes: int
    def __init__(self, clock: Clock, stream: Sink, policy: Policy) -> None: ...
    def annotate(self, line: bytes) -> None: ...
    def mark(self) -> None: ...
    def flush(self) -> None: ...
    def write(self) -> None: ...
    def write_out(self) -> str: ...
    def sync_soon(self) -> None: ...
    def readable(self) -> bool: ...
    def skip_to_end(self) -> None: ...
    def notify_synced(self) -> None: ...
    def synced_offset(self) -> int: ...
    def offset_to_acknowledge(self) -> int: ...
    def drop_pending(self) -> None: ...
    def begin_file(self) -> None: ...
