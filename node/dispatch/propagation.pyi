from collections.abc import Callable

from node.keyspace.changes import Sink

TO_FILES: int
TO_REPLICAS: int
TO_ALL: int

class PropagationLog:
    sinks: list[Sink]
    files: list[Sink]
    targets: int
    depth: int
    on_failure: Callable[[Exception], None]
    def __init__(self, sinks: list[Sink]) -> None: ...
    def propagate(self, db: int, argv: list[bytes], targets: int = ...) -> None: ...
    def drain(self) -> int: ...
    def drop_unit(self) -> None: ...
