from collections.abc import Callable
from typing import Any

from node.dispatch.invalidation import Invalidation
from node.net.io_threads import IoThreads
from node.engine.keyspace.use_clock import UseClock

class Plane:
    def __init__(
        self,
        clock: object,
        stats: object,
        changes: object,
        after: object,
        timing: object,
        closer_look: object,
        pushes: object,
        encoded: dict[Any, Any],
        with_output: list[Any],
        io_threads: IoThreads | None,
        uses: UseClock,
    ) -> None: ...
    def follow_tracking(self, invalidation: Invalidation, noticed: Callable[..., None]) -> None: ...
