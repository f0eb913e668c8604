"""Reserves ports against other supervisors, which may start at the same moment.

A TCP port is free between the search and the node's start, and again while a test has killed that node. So a
supervisor binds a UDP port for as long as it lives, which needs no file and no cleaning. It takes the number
of the bus port, because the nodes bind that of a proxy port themselves.
"""

from __future__ import annotations

import random
import socket
from contextlib import ExitStack

from ctl.errors import CtlError
from ctl.execute.local.ports import BUS_OFFSET, taken
from shoal.testing.setups import HOST

FIRST = 20_100  # the nodes of `backup --test-restore` take ports from 20,000
LAST = 22_000  # with the bus ports, below the ephemeral ports of Linux and macOS


def reserve(count: int, held: ExitStack) -> int:
    """The first of `count` consecutive free ports, reserved until `held` closes. Raises CtlError."""
    candidates = range(FIRST, LAST - count + 2, count)
    for first in random.sample(candidates, len(candidates)):
        with ExitStack() as markers:
            try:
                for port in range(first, first + count):
                    markers.enter_context(socket.socket(type=socket.SOCK_DGRAM)).bind(
                        (HOST, port + BUS_OFFSET)
                    )
            except OSError:
                continue
            if not taken(HOST, first, count):
                held.push(markers.pop_all())
                return first
    raise CtlError(f"cannot find {count} consecutive free ports between {FIRST} and {LAST}")
