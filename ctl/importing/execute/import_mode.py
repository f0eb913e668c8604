"""Ends the import mode that ctl has turned on, and leaves an operator's own.

No node says who has turned it on. So ctl creates a *mark* first, a file in its state directory, and removes
it when it has ended the mode. A mark that is still there tells the next import that ctl has died.

Valkey cannot tie the mode to a connection.
A guard process waits for the end of its standard input, which comes when ctl dies. The input is the call that
ends the mode, so passwords appear in no command line, and the guard imports nothing until it is needed.
"""

import os
import pickle
import subprocess
import sys
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

import trio

from ctl.changes.execute.journal.journal import state_directory
from ctl.core.execute.connect.call import call_each
from ctl.core.execute.connect.fleet import Credentials, Fleet, concurrently
from ctl.errors import CtlError
from ctl.importing.execute.journal import accessing
from ctl.snapshot import Address, ClusterSnapshot
from node.resp.client import LinkError, ReplyError

_GUARD = (sys.executable, "-P", "-c", "import pickle, sys; pickle.loads(sys.stdin.buffer.read())()")


class ModeMarks:
    """The marks of a cluster's nodes."""

    def __init__(self, snapshot: ClusterSnapshot) -> None:
        self._directory = state_directory()
        self._paths: Mapping[Address, Path] = {
            member.view.address: self._directory / f"{member.node_id.encode().hex()}.mode"
            for member in snapshot.members
            if member.view
        }

    @property
    def nodes(self) -> set[Address]:
        """Those that have one."""
        return {node for node, path in self._paths.items() if os.path.exists(path)}

    def add(self, nodes: Collection[Address]) -> None:
        """Raises CtlError."""
        with accessing(self._directory):
            self._directory.mkdir(parents=True, exist_ok=True)
            for node in self._paths.keys() & nodes:
                self._paths[node].touch()

    def remove(self, node: Address) -> None:
        with suppress(KeyError, OSError):
            self._paths[node].unlink()

    async def end_mode(self, credentials: Credentials, nodes: Collection[Address] = ()) -> list[Address]:
        """Ends it on `nodes` and on the marked ones. Returns those on which that failed."""
        left = {*nodes, *self.nodes}

        async def one(node: Address) -> None:
            with suppress(LinkError, ReplyError):
                await fleet.call(node, "CONFIG", "SET", "import-mode", "no")
                left.remove(node)
                self.remove(node)

        async with Fleet(credentials) as fleet:
            await concurrently([partial(one, node) for node in left])
        return sorted(left)


async def in_import_mode(fleet: Fleet, nodes: Collection[Address]) -> set[Address]:
    answers = await call_each(fleet, list(nodes), ("CONFIG", "GET", "import-mode"))
    return {each.node for each in answers if each.reply == [b"import-mode", b"yes"]}


@contextmanager
def guarding(credentials: Credentials, marks: ModeMarks) -> Iterator[None]:
    """Ends the mode on the marked nodes if this process dies within the block. Raises CtlError."""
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
            pickle.dump(partial(trio.run, marks.end_mode, credentials), guard.stdin)
            guard.stdin.flush()
            yield
        finally:
            guard.kill()
