"""Starts background processes that outlive ctl, and recognises them later.

A process id alone is not enough: the system eventually reuses it, and a signal meant for a node would hit
another process. So a process is identified by its id and its `birth`, which includes its start time.
A zombie counts as gone.
"""

import errno
import os
import shutil
import signal
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from subprocess import PIPE, Popen

from ctl.core.execute.connect.polling import Polling
from ctl.local.execute.prefork import PreforkProcess
from node.base.platform import birth_of

KILL_TIMEOUT_S = 5.0
_AWAIT_START = ("/bin/sh", "-c", 'read -r _ && exec "$@" </dev/null', "sh")


@dataclass(frozen=True, slots=True)
class Process:
    pid: int
    birth: str


@contextmanager
def spawn(command: Sequence[str], log: Path) -> Iterator[Process]:
    """Starts `command` in a session of its own; what it prints is appended to `log`. Raises OSError.

    As with `spawn_forks`, the process waits until the block has recorded it and ended without an error.
    """
    if shutil.which(command[0]) is None:
        code = errno.EACCES if os.path.exists(command[0]) else errno.ENOENT
        raise OSError(code, os.strerror(code), command[0])
    with open(log, "ab", opener=partial(os.open, mode=0o640)) as output:
        process = Popen(
            [*_AWAIT_START, *command], 0, stdin=PIPE, stdout=output, stderr=output, start_new_session=True
        )
    process.returncode = 0  # it outlives us, so Popen need not warn that nobody has waited for it
    assert process.stdin is not None
    with process.stdin:
        yield Process(process.pid, birth_of(process.pid) or "")
        with suppress(BrokenPipeError):  # it has been killed
            process.stdin.write(b"\n")


@contextmanager
def spawn_forks(
    forking: PreforkProcess, nodes: Sequence[Sequence[str]], log: Path
) -> Iterator[list[Process]]:
    """Makes `forking` fork one process for each node's arguments; see node.app.forkserver.

    The nodes start when the block ends. They exit instead if the block raises or this process dies, so no
    node runs that the block has not recorded. The standard error of `forking` is appended to `log`.
    Raises OSError.
    """
    process, complaints = forking
    assert process.stdin is not None
    assert process.stdout is not None
    try:
        with process.stdin, process.stdout:
            with suppress(BrokenPipeError):  # it has exited; its standard error says why
                args = (arg for arguments in nodes for arg in arguments)
                process.stdin.write(b"".join(os.fsencode(arg) + b"\0" for arg in args) + b"\0")
            pids = [int(process.stdout.readline() or 0) for _ in nodes]
            yield [Process(pid, birth_of(pid) or "") for pid in pids]
            if all(pids):  # after a failed fork, nodes may be waiting whose ids we never got
                with suppress(BrokenPipeError):  # all the nodes have already exited
                    process.stdin.write(bytes(len(nodes)))
    finally:
        process.wait()  # after Ctrl-C, `with process` would give up in a quarter of a second
        with (
            open(complaints, "rb") as errors,
            open(log, "ab", opener=partial(os.open, mode=0o640)) as output,
        ):
            errors.seek(0)
            output.write(errors.read())


def is_running(process: Process) -> bool:
    with suppress(ChildProcessError):
        os.waitpid(process.pid, os.WNOHANG)
    return process.birth != "" and birth_of(process.pid) == process.birth


def send_signal(process: Process, number: signal.Signals) -> None:
    """Signals the process only if it is still the same one.

    SIGKILL goes to its process group too, or a snapshot child of Redis or Valkey would go on writing files.
    """
    if is_running(process):
        with suppress(ProcessLookupError):
            has_group = number == signal.SIGKILL and os.getpgid(process.pid) == process.pid
            (os.killpg if has_group else os.kill)(process.pid, number)


async def terminate(processes: Iterable[Process], *, timeout_s: float, kill: bool) -> list[Process]:
    """Sends SIGTERM and waits for the exits; returns those that still run after `timeout_s`.

    With `kill`, the remaining ones then get SIGKILL and are waited for.
    """
    waiting = [process for process in processes if is_running(process)]
    for process in waiting:
        send_signal(process, signal.SIGTERM)
    waiting = await _wait_gone(waiting, timeout_s)
    if waiting and kill:
        for process in waiting:
            send_signal(process, signal.SIGKILL)
        waiting = await _wait_gone(waiting, KILL_TIMEOUT_S)
    return waiting


async def _wait_gone(processes: list[Process], timeout_s: float) -> list[Process]:
    await Polling(timeout_s).until(lambda: not any(map(is_running, processes)))
    return list(filter(is_running, processes))
