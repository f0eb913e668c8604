"""Ends import mode on Valkey, which cannot tie it to a connection as Shoal does.

A guard process waits for the end of its standard input, which comes when ctl dies. The input is the call that
ends the mode, so passwords appear in no command line, and the guard imports nothing until it is needed.
"""

from __future__ import annotations

import pickle
import subprocess
import sys
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from functools import partial

import trio

from ctl.errors import CtlError
from ctl.execute.fleet import Credentials, Fleet, concurrently
from ctl.snapshot import Address
from node.resp.client import LinkError, ReplyError

_GUARD = (sys.executable, "-P", "-c", "import pickle, sys; pickle.loads(sys.stdin.buffer.read())()")


async def end_import_mode(credentials: Credentials, nodes: Collection[Address]) -> list[Address]:
    """Returns the nodes on which that failed."""
    left = set(nodes)

    async def one(node: Address) -> None:
        with suppress(LinkError, ReplyError):
            await fleet.call(node, "CONFIG", "SET", "import-mode", "no")
            left.remove(node)

    async with Fleet(credentials) as fleet:
        await concurrently(partial(one, node) for node in nodes)
    return sorted(left)


@contextmanager
def guarding(credentials: Credentials, nodes: Collection[Address]) -> Iterator[None]:
    """Ends the mode on `nodes` if this process dies within the block. Raises CtlError."""
    quiet = subprocess.DEVNULL
    try:
        guard = subprocess.Popen(
            _GUARD, stdin=subprocess.PIPE, stdout=quiet, stderr=quiet, start_new_session=True
        )
    except OSError as error:
        raise CtlError(f"cannot start a process: {error}") from error
    with guard:
        try:
            assert guard.stdin is not None
            pickle.dump(partial(trio.run, end_import_mode, credentials, nodes), guard.stdin)
            guard.stdin.flush()
            yield
        finally:
            guard.kill()
