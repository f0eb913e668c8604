"""Reserves ports against other supervisors, which may start at the same moment."""

import random
from contextlib import ExitStack

from ctl.local.execute.ports import reserved
from shoal.testing.setups import HOST

FIRST = 20_100  # the nodes of `backup --test-restore` take ports from 20,000
LAST = 22_000  # with the bus ports, below the ephemeral ports of Linux and macOS


def reserve(count: int, held: ExitStack) -> int:
    """The first of `count` consecutive free ports, reserved until `held` closes. Raises CtlError."""
    candidates = range(FIRST, LAST - count + 2, count)
    return held.enter_context(reserved(HOST, count, random.sample(candidates, len(candidates))))
