from enum import IntEnum

from node.base.state import ServerState
from node.client.client import Client
from node.dispatch.deps import CheckDeps

class Checks:
    def __init__(self, state: ServerState, deps: CheckDeps) -> None: ...

def moved_index(client: Client, slot: int) -> int: ...

class SlotMark(IntEnum):
    SERVED = ...
    MIGRATING = ...
