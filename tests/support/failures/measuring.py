"""Runs a trial in a private network, which ends with all its processes. Any number can run side by side."""

import os
import pickle
import subprocess
import sys
from pathlib import Path
from typing import Any

from failures.cells import FAULT_S, Cell, Outcome
from node.base.modes import CACHE_VARIABLE
from programs import PRIVATE_NETWORK


def measure(
    cell: Cell,
    directory: Path,
    peer: str | None = None,
    certificates: Path | None = None,
    fault_s: float = FAULT_S,
) -> Outcome:
    return run_privately("failures.trial", directory, cell, peer, certificates, fault_s)


def run_privately(program: str, directory: Path, *arguments: object) -> Any:
    """Returns the program's outcome. The logs stay in `directory`."""
    paths = [str(Path(__file__).parents[1]), os.environ.get("PYTHONPATH")]
    environment = {name: value for name, value in os.environ.items() if name != CACHE_VARIABLE}
    log = directory / "trial.log"
    with log.open("wb") as output:
        done = subprocess.run(
            [*PRIVATE_NETWORK, sys.executable, "-m", program],
            input=pickle.dumps((directory, *arguments)),
            env=environment | {"PYTHONPATH": os.pathsep.join(filter(None, paths))},
            stdout=output,
            stderr=output,
            check=False,
        )
    assert done.returncode == 0, f"{arguments[0]}: see {directory}\n{log.read_text()}"
    return pickle.loads((directory / "outcome").read_bytes())
