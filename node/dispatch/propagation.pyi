from collections.abc import Callable

from node.dataset.changes import SinkFunction

TO_FILES: int
TO_REPLICAS: int
TO_ALL: int

class TurnWriter: ...

class Sink(TurnWriter):
    offset: int
    def feed(self, db: int, commands: bytes) -> None: ...

class PropagationLog:
    sinks: list[Sink | SinkFunction]
    targets: int
    depth: int
    on_failure: Callable[[Exception], None]
    def __init__(self, sinks: list[Sink | SinkFunction]) -> None: ...
    def for_worker(self) -> PropagationLog: ...
    def propagate(self, db: int, argv: list[bytes], targets: int = ...) -> None: ...
    def propagate_outside_unit(self, db: int, argv: list[bytes]) -> None: ...
    def flush(self) -> None: ...
