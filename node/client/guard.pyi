from collections.abc import Callable

def lease_clock_ms() -> int: ...

class ReplyGuard:
    is_on: bool
    has_record: bool
    awaits_replicas: bool
    visible_offset: int
    lease_until_ms: int
    renew_from_ms: int
    on_lease_wanted: Callable[[], object]
    def turn_off(self) -> None: ...
    def last_change_of(self, slot: int) -> int: ...
