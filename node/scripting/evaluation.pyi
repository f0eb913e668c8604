from typing import Any

from node.client.blocks import Block
from node.client.client import Client
from node.dispatch.deps import RemoteSubscribers, ScriptSource
from node.dispatch.lock_set import ScriptReach
from node.scripting.libraries import FunctionLibraries
from node.scripting.scripts import ScriptCache
from node.scripting.supervision import ScriptSupervisor

NO_MEMORY: bytes

class Evaluation:
    runs: ScriptSupervisor
    scripts: ScriptCache
    loaded: FunctionLibraries | None
    confined: set[Client]
    debugged: set[int]
    exchange: ScriptSource | None
    resumed: set[Client]
    subscribers: RemoteSubscribers | None
    counted: dict[Client, tuple[int, int]]
    reports: dict[Client, Any]
    counts_at_exec: set[Client]
    one_at_a_time_ns: int
    def __init__(self, runs: ScriptSupervisor, scripts: ScriptCache) -> None: ...
    def exchange_for(self, call: object) -> ScriptSource | None: ...
    def await_counts(self, call: object) -> Block | None: ...
    def name_of(self, command: bytes) -> bytes: ...
    def reach_of(self, call: object) -> ScriptReach: ...
    def flags_of(self, call: object) -> int: ...
