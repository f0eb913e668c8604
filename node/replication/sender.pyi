from node.base.clock import Clock
from node.base.counters import Counters
from node.dispatch.propagation import TurnWriter
from node.replication.confirmation import WriteConfirmation
from node.replication.links import Link, Links
from node.replication.replicas import Replicas
from node.replication.stream import Stream

SPILL_BYTES: int

class Sender(TurnWriter):
    replicas: Replicas
    confirmation: WriteConfirmation
    offset_held_until_ms: int
    offset_held: bool
    has_too_few: bool
    is_spill_due: bool
    spilled_until: int
    in_memory: range
    def __init__(self, replicas: Links, stream: Stream, clock: Clock, stats: Counters) -> None: ...
    def start_stream(self, link: Link) -> None: ...
    def continue_stream(self, link: Link, offset: int) -> None: ...
    def pin(self, position: int) -> list[memoryview]: ...
    def unpin(self) -> None: ...
    def send_spilled(self, link: Link, data: bytes) -> None: ...
    def flush(self, *, with_next: bool = False) -> None: ...
