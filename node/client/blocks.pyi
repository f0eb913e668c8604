from collections.abc import Callable

POSTPONED: bytes

class Block:
    kind: bytes
    deadline_ms: int | None
    retry: bool
    may_time_out: bool
    def __init__(
        self,
        kind: bytes,
        deadline_ms: int | None,
        timed_out: Callable[[], bytes],
        cancel: Callable[[], None],
        retry: bool = False,
        may_time_out: bool = True,
    ) -> None: ...
    def timed_out(self) -> bytes | list[bytes]: ...
    def cancel(self) -> None: ...
