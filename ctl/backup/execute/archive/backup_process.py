"""Runs `add_backup` in a child process. Parsing and testing a backup take minutes of CPU, during which the
archiver must keep making checkpoints.

    parent: the request → child: (name, manifest) → parent: None, to go on → child: the result or the error

The child cleans up and exits when the parent closes their socket, or dies.
"""

from __future__ import annotations

import signal
import subprocess
import sys
from collections.abc import Awaitable, Callable
from contextlib import suppress
from multiprocessing.connection import Connection, Pipe
from typing import Any

import trio

from ctl.backup.execute.schedule import Schedule, add_backup
from ctl.backup.execute.take import BackupRequest
from ctl.backup.plan.backup import Manifest
from ctl.backup.plan.series import ScheduleResult
from ctl.errors import CtlError
from ctl.execute.fleet import as_ctl_errors

CLEANUP_S = 10.0


async def add_backup_in_child(
    ask: BackupRequest, schedule: Schedule, on_taken: Callable[[str, Manifest], Awaitable[None]]
) -> ScheduleResult:
    """Raises CtlError."""
    ours, theirs = Pipe()
    command = [sys.executable, "-P", "-m", __name__, str(theirs.fileno())]
    child = None
    try:
        with ours:
            with theirs, trio.CancelScope(shield=True):
                child = await trio.lowlevel.open_process(
                    command, stdin=subprocess.DEVNULL, pass_fds=[theirs.fileno()], start_new_session=True
                )
            ours.send((ask, schedule))
            await on_taken(*await _receive(ours))
            ours.send(None)
            result: ScheduleResult = await _receive(ours)
            return result
    except (EOFError, OSError) as error:
        raise CtlError("its process died" if child else f"cannot start a process: {error}") from error
    finally:
        if child is not None:
            with trio.CancelScope(shield=True):
                with trio.move_on_after(CLEANUP_S):
                    await child.wait()
                child.kill()
                await child.wait()


async def _receive(peer: Connection) -> Any:
    await trio.lowlevel.wait_readable(peer)
    message = peer.recv()
    if isinstance(message, CtlError):
        raise message
    return message


async def _serve(parent: Connection) -> None:
    ask, schedule = parent.recv()
    accepted = trio.Event()

    async def on_taken(name: str, manifest: Manifest) -> None:
        parent.send((name, manifest))
        await accepted.wait()

    async def listen() -> None:
        with suppress(EOFError, ConnectionError):
            while True:
                await _receive(parent)
                accepted.set()
        nursery.cancel_scope.cancel()

    try:
        with as_ctl_errors():
            async with trio.open_nursery() as nursery:
                nursery.start_soon(listen)
                parent.send(await add_backup(ask, schedule, lambda _: None, on_taken))
    except CtlError as error:
        parent.send(CtlError(error.text, error.hint))  # subclasses take other arguments


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: None)  # systemd signals both processes, and the parent stops us
    with suppress(EOFError, ConnectionError):  # the parent is gone
        trio.run(_serve, Connection(int(sys.argv[1])))
