"""The anonymous file behind the undo log of a `GraphSnapshot`.

A thread does all its I/O, in order. No caller waits for it longer than a few milliseconds.
"""

import errno
import os
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from queue import Empty, SimpleQueue
from typing import IO

from node.persistence.background import SLICE_S, GaveWayError
from node.persistence.file_writer import STUCK_S

THROTTLE_S = 0.005


class UndoFile:
    """Its methods raise OSError if the file has failed."""

    def __init__(self, open_file: Callable[[], IO[bytes]], backlog_bytes_max: int) -> None:
        self._backlog_bytes_max = backlog_bytes_max
        self._jobs: SimpleQueue[Callable[[int], None] | None] = SimpleQueue()
        self._changed = threading.Condition()
        self._queued_bytes = self._written_bytes = 0
        self._error: OSError | None = None
        self._result = b""
        self._waited_s = 0.0
        try:
            threading.Thread(target=self._work, args=[open_file], name="undo file", daemon=True).start()
        except RuntimeError as refused:
            raise OSError(errno.EAGAIN, str(refused)) from None

    def append(self, data: bytes) -> None:
        """Raises GaveWayError if the disk is too far behind."""
        self._queued_bytes += len(data)
        self._jobs.put(partial(self._write, data))
        self._wait(lambda: self.backlog_bytes() <= self._backlog_bytes_max // 2, THROTTLE_S)
        if self.backlog_bytes() > self._backlog_bytes_max:
            raise GaveWayError("the disk is too slow for the changes to a vector graph")

    def begin_read(self, read: Callable[[int], bytes]) -> None:
        """Lets the thread call `read` with the file's descriptor."""
        self._result, self._waited_s = b"", 0.0
        self._jobs.put(partial(self._read, read))

    def result(self) -> bytes:
        """What `read` has returned, or b"" until it has."""
        since_s = time.monotonic()
        self._wait(lambda: bool(self._result), SLICE_S)
        self._waited_s += min(time.monotonic() - since_s, 1)  # more is a pause of this process
        if self._waited_s > STUCK_S:
            raise OSError(errno.EIO, f"the disk has not responded for {STUCK_S} seconds")
        return self._result

    def close(self) -> None:
        with suppress(Empty):
            while True:
                self._jobs.get_nowait()
        self._jobs.put(None)

    def backlog_bytes(self) -> int:
        return self._queued_bytes - self._written_bytes

    def _wait(self, is_done: Callable[[], bool], seconds: float) -> None:
        with self._changed:
            self._changed.wait_for(is_done, seconds)
        if self._error is not None:
            raise OSError(*self._error.args)

    # In the thread

    def _work(self, open_file: Callable[[], IO[bytes]]) -> None:
        try:
            with open_file() as file:
                while (job := self._jobs.get()) is not None:
                    job(file.fileno())
                    with self._changed:
                        self._changed.notify()
        except OSError as error:
            self._error = error

    def _write(self, data: bytes, descriptor: int) -> None:
        while data:
            size = os.write(descriptor, data)
            self._written_bytes += size
            data = data[size:]

    def _read(self, read: Callable[[int], bytes], descriptor: int) -> None:
        self._result = read(descriptor)
