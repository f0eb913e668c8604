"""Starts the process that forks nodes (node.app.forkserver) before ctl has imported its own modules.

Both processes need about as long for their imports, so running them in parallel halves the time. The process
gets the list of nodes once that is known, and exits by itself if ctl exits without sending one.
"""

import os
import sys
from collections.abc import Sequence
from subprocess import PIPE, Popen
from typing import NamedTuple

OWN_SERVER = (sys.executable, "-P", "-m", "node")
_FORKING = (*OWN_SERVER, "forkserver", " " * 1024)  # space in which `ps` shows the arguments of each node
_STARTING = {"cluster create": 1, "sentinel create": 2}
"""The commands that start nodes, and in how many rounds: sentinels start once the servers are ready."""
_OTHERWISE = {"--help", "--help-all", "-h", "--server"}


class PreforkProcess(NamedTuple):
    """The forking process, and the descriptor of the file that holds its standard error."""

    process: Popen[bytes]
    complaints: int


_begun: list[PreforkProcess] = []


def begin_for(args: Sequence[str]) -> None:
    """Starts the forking processes early if ctl, with these arguments, is going to start Shoal nodes."""
    named = any(":" in arg for arg in args)  # addresses of nodes that are already running
    if not (named or _OTHERWISE.intersection(args)):
        _begun.extend(begin(_FORKING) for _ in range(_STARTING.get(" ".join(args[:2]), 0)))


def begin(command: Sequence[str]) -> PreforkProcess:
    """Starts the forking process. Raises OSError."""
    complaints = _unnamed_file()
    return PreforkProcess(
        Popen(command, 0, stdin=PIPE, stdout=PIPE, stderr=complaints, start_new_session=True), complaints
    )


def _unnamed_file() -> int:
    """A file in memory; on disk if Python has no `memfd_create`."""
    if sys.platform == "linux" and hasattr(os, "memfd_create"):
        return os.memfd_create("complaints")
    from tempfile import TemporaryFile  # imported late, to keep start-up fast

    with TemporaryFile() as file:
        return os.dup(file.fileno())


def begun() -> PreforkProcess:
    """A process that was started early, or else a new one. Raises OSError."""
    return _begun.pop() if _begun else begin(_FORKING)
