from collections.abc import Container
from typing import Any

from node.base.size_limits import Limits
from node.base.state import ServerState
from node.engine.keyspace.changes import Changes
from node.engine.keyspace.slots import Slots
from node.engine.keyspace.use_clock import UseClock

class Policy:
    expires: bool
    would_expire: bool
    active_expiry: bool
    from_primary: bool
    imports: bool
    is_replica: bool
    uses: UseClock
    is_one_shard: bool
    one_shard_requests: int
    def __init__(self, state: ServerState | None = None) -> None: ...
    def count_one_shard_request(self) -> None: ...

class Keyspace:
    changes: Changes
    policy: Policy
    expired_total: int
    expired_fields_total: int
    index: int
    databases: list[Any] | None
    is_clustered: bool
    readable: bytearray | None
    only_slot: int
    slots: Slots
    count: int
    hits: int
    misses: int
    longest: int
    expiries: Any
    field_expiries: Any
    uses: UseClock
    limits: Limits
    def key_slot(self, key: bytes) -> int: ...
    def expire_found(self, key: bytes, slot: int) -> bool: ...
    def expire_due(self, now_ms: int, limit: int, spared_slots: Container[int] = ()) -> int: ...
    def is_over(self, expire_at_ms: int, now_ms: int) -> bool: ...
