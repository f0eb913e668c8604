"""Has ctl start Shoal nodes as forks: see `shoal.testing.forks`."""

import os
import socket
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path

from ctl.local.execute.processes import Process
from node.base.platform import birth_of
from shoal.testing.forks import Fork


def launch(servers: Iterator[socket.socket], arguments: Sequence[str], log: Path) -> Process:
    """Starts a node for ctl, as a fork of the next of `servers`. Raises OSError."""
    with open(log, "ab", opener=partial(os.open, mode=0o640)) as output:
        pid = Fork(next(servers), arguments, [output.fileno()] * 2, os.getcwd()).pid
    return Process(pid, birth_of(pid) or "")
