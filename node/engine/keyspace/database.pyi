from typing import Any

from node.engine.keyspace.slots import Slots
from node.engine.keyspace.use_clock import UseClock
from node.values.limits import Limits

class Keyspace:
    index: int
    databases: list[Any] | None
    is_clustered: bool
    readable: bytearray | None
    slots: Slots
    count: int
    hits: int
    misses: int
    longest: int
    deadlines: Any
    field_deadlines: Any
    uses: UseClock
    limits: Limits
