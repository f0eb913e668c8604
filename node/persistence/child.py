"""Child processes that write the data set as it was when they were forked: one at a time.

The child sees memory as it was at the fork, does one job and ends with `os._exit`; its exit status says
whether the job succeeded. It keeps only its pipe and the standard descriptors. It runs neither trio nor the
garbage collector (which would copy pages). It exits when its parent has died, so that an orphan never
competes with the parent's successor.

The pipe carries reports: the number of keys written, and how much memory the child no longer shares with its
parent. That is the cost of copy-on-write: the pages that either process has modified since the fork. Reading
an object modifies it too, through its reference count. Only the kernel knows the figure, and needs
milliseconds to sum it up for a large process, so the child asks at most once a second, and at the end.

Source: https://redis.io/commands/info/, "Persistence"; proc(5), smaps_rollup.
"""

from __future__ import annotations

import gc
import os
import signal
import struct
import time
import traceback
from collections.abc import Callable
from contextlib import suppress
from typing import NoReturn

import trio

from node.base.platform import nonblocking_pipe, unshared_bytes
from node.observe.info import Of, Sources
from node.observe.log import Log

_REPORT = struct.Struct("<QQ")
_REPORT_PERIOD_S = 1.0
_DESCRIPTOR_MAX = 1 << 20


class ChildError(Exception):
    """The child failed; the message says how it ended."""


class Reporter:
    """The child's side of the pipe."""

    def __init__(self, pipe: int, parent: int) -> None:
        self._pipe = pipe
        self._parent = parent
        self._next_s = time.monotonic() + _REPORT_PERIOD_S
        self.keys = 0

    def wrote(self, keys: int) -> None:
        """Counts `keys` more keys as written. Raises OSError if the parent has died."""
        self.keys += keys
        if time.monotonic() >= self._next_s:
            self.report()
            self._next_s = time.monotonic() + _REPORT_PERIOD_S
        elif os.getppid() != self._parent:
            raise OSError("the parent process has died")

    def report(self) -> None:
        with suppress(BlockingIOError):  # a full pipe: the parent has enough unread reports
            os.write(self._pipe, _REPORT.pack(self.keys, unshared_bytes()))


class Child:
    """A running child. `keys_done` and `cow_bytes` are from its last report; `cow_peak_bytes` is the peak."""

    def __init__(self, pid: int, pipe: int) -> None:
        self.pid = pid
        self.started_s = time.monotonic()
        self.keys_done = 0
        self.cow_bytes = 0
        self.cow_peak_bytes = 0
        self.reported_s = self.started_s
        self._pipe = trio.lowlevel.FdStream(pipe)
        self._ended = False
        self._status = 0

    async def wait(self) -> None:
        """Reads reports until the process has exited. Raises ChildError if it failed or was killed."""
        waiting = b""
        while data := await self._pipe.receive_some():
            waiting += data
            complete = len(waiting) - len(waiting) % _REPORT.size
            if complete:
                self._reported(*_REPORT.unpack(waiting[complete - _REPORT.size : complete]))
                waiting = waiting[complete:]
        status = await self._reap()
        code = os.waitstatus_to_exitcode(status)
        if code < 0:
            raise ChildError(f"terminated by signal {-code}")
        if code:
            raise ChildError(f"exit status {code}")

    def _reported(self, keys_done: int, cow_bytes: int) -> None:
        self.keys_done = keys_done
        self.cow_bytes = cow_bytes
        self.cow_peak_bytes = max(self.cow_peak_bytes, cow_bytes)
        self.reported_s = time.monotonic()

    def kill(self) -> None:
        """Kills the process and waits for it; does nothing if it has already ended."""
        if not self._ended:
            self._ended = True
            os.kill(self.pid, signal.SIGKILL)
            self._status = os.waitpid(self.pid, 0)[1]

    async def _reap(self) -> int:
        with trio.CancelScope(shield=True):
            await self._pipe.aclose()
            if not self._ended:
                # The child has closed its end of the pipe, so its work is over.
                self._ended = True
                self._status = (await trio.to_thread.run_sync(os.waitpid, self.pid, 0))[1]
        return self._status


class ChildProcesses:
    """A node's child processes. `kind` names the job of the current child ("" if there is none)."""

    def __init__(self, log: Log) -> None:
        self._log = log
        self.kind = ""
        self.total = 0
        self.latest_us = 0
        self.on_fork: list[Callable[[float], None]] = []  # called with each fork's duration in milliseconds
        self.on_child: list[Callable[[bool], None]] = []  # called with True at `claim`, False at `release`
        self.in_child: list[Callable[[], None]] = []  # called first in each child; they must not raise

    def info(self) -> Sources:
        """Fields of INFO stats."""
        return {"total_forks": Of(self, "total"), "latest_fork_usec": Of(self, "latest_us")}

    def claim(self, kind: str) -> None:
        """Reserves the right to fork until `release`."""
        assert not self.kind, f"a child is there already: {self.kind}"
        self._set_kind(kind)

    def release(self) -> None:
        self._set_kind("")

    def _set_kind(self, kind: str) -> None:
        self.kind = kind
        for hear in self.on_child:
            hear(bool(kind))

    def fork(self) -> int:
        """os.fork, counted and timed. Raises OSError."""
        start_s = time.monotonic()
        pid = os.fork()
        if pid:
            self.total += 1
            self.latest_us = int((time.monotonic() - start_s) * 1e6)
            for hear in self.on_fork:
                hear(self.latest_us / 1000)
        else:
            for prepare in self.in_child:
                prepare()
        return pid

    def start(self, kind: str, work: Callable[[Reporter], None]) -> Child:
        """Runs `work`, which may raise, in a child. The caller must call `release` once the child has ended.

        Raises OSError if the process cannot be created.
        """
        read_end, write_end = nonblocking_pipe()
        parent = os.getpid()
        self.claim(kind)
        try:
            pid = self.fork()
        except OSError:
            self.release()
            os.close(read_end)
            os.close(write_end)
            raise
        if pid == 0:
            run_child(write_end, lambda: _report_work(write_end, parent, work), self._log)
        os.close(write_end)
        return Child(pid, read_end)


def _report_work(pipe: int, parent: int, work: Callable[[Reporter], None]) -> None:
    reporter = Reporter(pipe, parent)
    work(reporter)
    reporter.report()


def run_child(pipe: int, work: Callable[[], None], log: Log) -> NoReturn:
    """The child's main function."""
    status = 1
    try:
        gc.disable()
        _forget_parent(pipe)
        work()
        status = 0
    except BrokenPipeError:
        pass  # the parent has stopped reading
    except OSError as failed:
        log.warning(f"The child process failed: {failed.strerror or failed}")
    except BaseException:  # noqa: BLE001  no exception may escape this function in the child
        log.warning("The child process failed: " + traceback.format_exc().strip())
    finally:
        os._exit(status)


def _forget_parent(pipe: int) -> None:
    """Drops what the child must not inherit: the signal handlers, and every socket and file.

    If a client's socket stayed open here, the client would not notice when the parent closes it.
    """
    signal.set_wakeup_fd(-1)
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # a terminal sends it to the whole group
    os.closerange(3, pipe)
    os.closerange(pipe + 1, _DESCRIPTOR_MAX)
