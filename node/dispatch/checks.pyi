from enum import IntEnum

from node.base.state import ServerState
from node.dispatch.deps import CheckDeps

class Checks:
    def __init__(self, state: ServerState, deps: CheckDeps) -> None: ...

class SlotMark(IntEnum):
    SERVED = ...
    MIGRATING = ...
