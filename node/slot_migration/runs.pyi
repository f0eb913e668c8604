from collections.abc import Callable
from typing import Any

def by_receiver(
    encoded: bytes, of_one_key: dict[bytes, Any], receivers: list[Any], only_slot: int
) -> list[tuple[Any, Any]]: ...
def encoded_bytes(requests: list[list[bytes]]) -> int: ...
def run_ordinary(
    requests: list[list[bytes]],
    of_one_key: dict[bytes, Any],
    served: bytearray,
    client: Any,
    propagate: Callable[[int, list[bytes]], None],
) -> int: ...
