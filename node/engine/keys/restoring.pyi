from collections.abc import Callable
from typing import Any

PAYLOAD_BYTES_AT_ONCE: int

def restore_with(
    run: Callable[..., Any], client: Any, argv: list[bytes], value: object, portable: bytes
) -> bytes: ...
def last_lru_options() -> tuple[int | None, int | None]: ...
