from collections.abc import Callable

def lease_clock_ms() -> int: ...

class ReplyGuard:
    is_on: bool
    visible_offset: int
    lease_until_ms: int
    renew_from_ms: int
    on_lease_wanted: Callable[[], object]
    def turn_on(self) -> None: ...
    def turn_off(self) -> None: ...
