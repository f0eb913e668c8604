"""Runs scripts as root on a machine, through the system's ssh. Secrets travel only on standard input."""

import shlex
import subprocess
from collections.abc import AsyncGenerator

import trio

from ctl.errors import CtlError, UnreachableError

_SSH_FAILED = 255
_OPTIONS = ("BatchMode=yes", "ConnectTimeout=5", "ServerAliveInterval=5", "RequestTTY=no")
_AS_ROOT = (
    'set -- env "PATH=$PATH:/usr/sbin:/sbin" "SSH_CONNECTION=$SSH_CONNECTION" sh -ec "$1"; '
    '[ "$(id -u)" = 0 ] || set -- sudo -n "$@"; exec "$@"'
)


def command(machine: str, script: str) -> list[str]:
    options = [word for option in _OPTIONS for word in ("-o", option)]
    return ["ssh", *options, "--", machine, shlex.join(["sh", "-c", _AS_ROOT, "sh", script])]


async def run(machine: str, what: str, script: str, stdin: bytes = b"") -> str:
    """Returns the script's output. `what` follows "cannot" in an error. Raises CtlError."""
    try:
        done = await trio.run_process(
            command(machine, script), stdin=stdin, capture_stdout=True, capture_stderr=True, check=False
        )
    except OSError as error:
        raise CtlError(f"cannot run ssh: {error.strerror}") from error
    _check(machine, what, done.returncode, done.stderr.decode(errors="replace"))
    return done.stdout.decode(errors="replace")


async def lines(machine: str, what: str, script: str) -> AsyncGenerator[str]:
    """Yields the script's output as it comes. Raises CtlError."""
    process = await trio.lowlevel.open_process(
        command(machine, script), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE
    )
    assert process.stdout is not None
    assert process.stderr is not None
    try:
        rest = b""
        async for data in process.stdout:
            *whole, rest = (rest + data).split(b"\n")
            for line in whole:
                yield line.decode(errors="replace")
        errors = await process.stderr.receive_some()
        _check(machine, what, await process.wait(), errors.decode(errors="replace"))
    finally:
        process.kill()
        with trio.CancelScope(shield=True):
            await process.wait()
            await process.stdout.aclose()
            await process.stderr.aclose()


def _check(machine: str, what: str, status: int, errors: str) -> None:
    cause = (errors.strip().splitlines() or [f"status {status}"])[-1].rstrip(".")
    if status == _SSH_FAILED:
        hint = "`ssh MACHINE` must log in without a question."
        raise UnreachableError(f"{machine} cannot be reached over ssh: {cause}", hint)
    if status:
        hint = "ctl needs root there, or sudo without a password." if "sudo" in cause else ""
        raise CtlError(f"cannot {what} on {machine}: {cause}", hint)
