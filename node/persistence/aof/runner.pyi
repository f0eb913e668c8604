from node.client.client import Client
from node.dispatch.dispatcher import Dispatcher
from node.formats.aof_framing import LongCommand

class AofCommandRunner:
    def __init__(self, client: Client, dispatcher: Dispatcher) -> None: ...
    def run(
        self, data: bytes | LongCommand, at: int, end: int, count: int
    ) -> tuple[int, tuple[int, bytes, bytes] | None]: ...
