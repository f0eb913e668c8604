from typing import Any

from node.engine.keyspace.use_clock import UseClock

def adopt_keys(
    database: Any,
    data: bytes,
    start: int,
    bytes_max: int,
    now_ms: int | None,
    uses: UseClock | None,
    used_ms: int,
    is_valkeys: bool,
) -> tuple[int, int, int, int]: ...
