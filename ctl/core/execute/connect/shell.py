"""Runs user-supplied commands in a shell, with a time limit."""

import os
import re
import signal
import subprocess
from collections.abc import Mapping
from contextlib import suppress

import trio

from ctl.errors import CtlError

END_S = 2.0


async def run_shell(
    command: str, variables: Mapping[str, str], what: str, *, timeout_s: float, asks: bool = False
) -> None:
    """Runs a shell command.

    Raises CtlError unless the command succeeds in time. The error starts with `what` and ends with the
    command's last line of output. A leading tab continues a line, as in rclone's errors.

    If the command is stopped, so are its children. With `asks` they are not: it then shares ctl's terminal,
    to prompt for a password.
    """
    with trio.move_on_after(timeout_s):
        done = await trio.run_process(
            ["/bin/sh", "-c", command],
            env={**os.environ, **variables},
            check=False,
            capture_stdout=True,
            stderr=subprocess.STDOUT,
            start_new_session=not asks,
            deliver_cancel=None if asks else _end_session,
        )
        if done.returncode:
            lines = re.sub(r"\n\t", " ", done.stdout.decode(errors="replace").strip()).splitlines()
            said = lines[-1] if lines else command
            raise CtlError(f"{what} failed with status {done.returncode}: {said}")
        return
    raise CtlError(f"{what} did not finish within {timeout_s:g} s")


class DeadMansSwitch:
    """Runs a shell command if ctl ends, even by SIGKILL, before `release`. Raises CtlError."""

    def __init__(self, command: str, variables: Mapping[str, str]) -> None:
        try:
            self._shell = subprocess.Popen(
                ["/bin/sh", "-c", 'read -r _ || eval "$1"', "sh", command],
                env={**os.environ, **variables},
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                start_new_session=True,
            )
        except OSError as error:
            raise CtlError(f"cannot start a shell: {error.strerror}") from error

    def release(self) -> None:
        with self._shell:
            self._shell.kill()
            self._shell.wait()


async def _end_session(shell: trio.Process) -> None:
    with suppress(ProcessLookupError, PermissionError):  # the latter on macOS, if only zombies are left
        os.killpg(shell.pid, signal.SIGTERM)
        with trio.move_on_after(END_S):
            await shell.wait()
        os.killpg(shell.pid, signal.SIGKILL)
