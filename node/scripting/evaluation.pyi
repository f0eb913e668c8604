from node.scripting.libraries import FunctionLibraries
from node.scripting.scripts import Scripts
from node.scripting.supervision import Runs

NO_MEMORY: bytes

class Evaluation:
    runs: Runs
    scripts: Scripts
    loaded: FunctionLibraries | None
    debugged: set[int]
    def __init__(self, runs: Runs, scripts: Scripts) -> None: ...
    def flags_of(self, call: object) -> int: ...
