from collections.abc import Callable, Mapping, Sequence
from typing import Any

from node.client.blocks import Block
from node.compiled.plane import Plane

class Waiter(Block):
    session: Any
    argv: list[bytes]
    keys: list[tuple[int, bytes]]

class Queues:
    waited: Mapping[tuple[int, bytes], object]
    claimed: Mapping[tuple[int, bytes], object]
    def __init__(
        self,
        clock: object,
        clients: object,
        timers: object,
        pushes: object,
        changes: object,
        watchers: list[Any],
        apply: Callable[..., None],
        refusal: Callable[..., bytes | None],
        on_served: Callable[..., None],
        has: Callable[..., bool],
    ) -> None: ...
    def wait(
        self,
        call: object,
        argv: list[bytes],
        keys: Sequence[bytes],
        attempt: Callable[..., bytes | None],
        deadline_ms: int | None,
        null: bytes,
        takes: bytes = b"",
        claims: bool = False,
    ) -> Block: ...
    def serve(self) -> None: ...
    def waiters(self) -> list[Waiter]: ...
    def is_for_group(self, name: tuple[int, bytes]) -> bool: ...

class Waiting:
    def __init__(self, queues: Queues, command: object) -> None: ...
    def __call__(self, call: object, argv: list[bytes]) -> bytes | Block: ...

def install(plane: Plane, queues: Queues) -> None: ...
def tell_slow(
    timing: Any, outcome: object, session: Any, command: Any, argv: list[bytes], elapsed_ns: int
) -> None: ...
