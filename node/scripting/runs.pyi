from node.base.state import ServerState
from node.client.client import Client
from node.dispatch.dispatcher import Dispatcher
from node.scripting.lua.bridge import Commands
from node.scripting.script_flags import ScriptFlag
from node.scripting.supervision import ScriptDeps

ENDED: bytes

class Run:
    client: Client
    name: bytes
    argv: list[bytes]
    is_function: bool
    read_only: bool
    wrote: bool
    end: bytes | None
    is_slow: bool
    started_ns: int
    next_poll_ns: int
    next_peers_ns: int
    duration_ms: int
    def __init__(
        self, client: Client, argv: list[bytes], name: bytes, flags: ScriptFlag | None, is_function: bool
    ) -> None: ...

class ScriptCalls(Commands):
    current: Run | None
    allows_all: bool
    deps: ScriptDeps
    def __init__(self, state: ServerState) -> None: ...
    def connect(self, dispatcher: Dispatcher, deps: ScriptDeps) -> None: ...
    def check(self, run: Run, read_only: bool) -> int: ...
    def begin(self, run: Run) -> int: ...
    def finish(self, run: Run) -> int: ...
    def call(self, argv: list[bytes]) -> bytes: ...
