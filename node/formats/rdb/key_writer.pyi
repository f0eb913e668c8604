from node.engine.keyspace.snapshot import Encoder
from node.engine.keyspace.use_clock import UseClock

class RdbEncoder(Encoder):
    def __init__(self, compresses: bool, reader: int, usage: tuple[UseClock, int] | None) -> None: ...
