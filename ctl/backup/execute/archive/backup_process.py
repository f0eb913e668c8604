"""Runs `add_backup` in a child process. Parsing and testing a backup take minutes of CPU, during which the
archiver must keep making checkpoints.

    parent: the request → child: (name, manifest) → parent: None, to go on → child: the result or the error

The child cleans up and exits when the parent closes their socket, or dies. It is forked from a launcher that
starts with the archiver, because a new interpreter might find the files of another version.
"""

import os
import signal
import socket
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
from ctl.core.execute.connect.fleet import as_ctl_errors
from ctl.errors import CtlError

CLEANUP_S = 10.0


class BackupLauncher:
    """Takes one backup at a time. Its process gets the child's socket, and replies at the child's exit."""

    def __init__(self) -> None:
        """Raises CtlError."""
        self._start()

    def _start(self) -> None:
        try:
            self._requests, theirs = socket.socketpair()
            with theirs:
                command = [sys.executable, "-P", "-m", __name__, str(theirs.fileno())]
                self._process = subprocess.Popen(
                    command, stdin=subprocess.DEVNULL, pass_fds=[theirs.fileno()], start_new_session=True
                )
        except OSError as error:
            raise CtlError(f"cannot start a process: {error}") from error

    def close(self) -> None:
        self._requests.close()
        if self._process.poll() is None:
            os.killpg(self._process.pid, signal.SIGKILL)
            self._process.wait()

    async def add_backup(
        self, ask: BackupRequest, schedule: Schedule, on_taken: Callable[[str, Manifest], Awaitable[None]]
    ) -> ScheduleResult:
        """Raises CtlError."""
        if self._process.poll() is not None:
            self.close()
            self._start()
        ours, theirs = Pipe()
        try:
            with ours:
                with theirs:
                    socket.send_fds(self._requests, [b"."], [theirs.fileno()])
                ours.send((ask, schedule))
                await on_taken(*await _receive(ours))
                ours.send(None)
                result: ScheduleResult = await _receive(ours)
                return result
        except (EOFError, OSError) as error:
            raise CtlError("its process died") from error
        finally:
            await self._end_child()

    async def _end_child(self) -> None:
        with trio.CancelScope(shield=True), trio.move_on_after(CLEANUP_S), suppress(ConnectionError):
            await trio.lowlevel.wait_readable(self._requests)
            if self._requests.recv(1):
                return
        self.close()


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


def _launch(requests: socket.socket) -> None:
    while descriptors := socket.recv_fds(requests, 1, 1)[1]:
        with Connection(descriptors[0]) as parent:
            if os.fork() == 0:
                requests.close()
                trio.run(_serve, parent)
                return
        os.wait()
        requests.send(b".")


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: None)  # systemd signals all processes, and the parent stops us
    with suppress(EOFError, ConnectionError):  # the parent is gone
        _launch(socket.socket(fileno=int(sys.argv[1])))
