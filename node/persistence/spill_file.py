"""An anonymous file for bytes that do not fit in memory.

Threads do all its I/O. A cancelled call leaves its thread behind, so a stuck disk holds up no task.
"""

import errno
import os
import tempfile
import threading
from collections import deque
from collections.abc import Sequence
from itertools import islice
from typing import IO

import trio

from node.base.folder import AnyPath
from node.observe.python_heap import read_exempted

_PARTS_MAX = 512  # fewer than IOV_MAX


class SpillFile:
    """The first write creates it in `directory`. `write` and `read` raise OSError."""

    def __init__(self, directory: AnyPath) -> None:
        self._directory = directory
        self._file: IO[bytes] | None = None
        self._lock = threading.Lock()
        self._is_used = self._is_closed = False

    async def write(self, offset: int, parts: Sequence[bytes | memoryview]) -> None:
        self._is_used = True
        await trio.to_thread.run_sync(self._write, offset, parts, abandon_on_cancel=True)

    async def read(self, offset: int, size: int) -> bytes:
        """Returns exactly `size` bytes. It also fails if the file is closed meanwhile."""
        data = await trio.to_thread.run_sync(self._read, offset, size, abandon_on_cancel=True)
        if self._is_closed or len(data) != size:
            raise OSError(errno.EIO, "the file has ended too soon")
        return data

    def close(self) -> None:
        """Returns at once, since freeing the file's blocks may take long."""
        was_used, self._is_used, self._is_closed = self._is_used, False, True
        if was_used:
            trio.lowlevel.start_thread_soon(self._close, lambda _outcome: None)

    # In threads

    def _descriptor(self) -> int:
        if self._is_closed:
            raise OSError(errno.EBADF, "the file is closed")
        if self._file is None:
            self._file = tempfile.TemporaryFile(prefix="shoal-spill-", dir=self._directory, buffering=0)  # noqa: SIM115
        return self._file.fileno()

    def _write(self, offset: int, parts: Sequence[bytes | memoryview]) -> None:
        rest = deque(parts)
        with self._lock:
            os.lseek(self._descriptor(), offset, os.SEEK_SET)
            while rest:
                written = os.writev(self._descriptor(), list(islice(rest, _PARTS_MAX)))
                while rest and len(rest[0]) <= written:
                    written -= len(rest.popleft())
                if written:
                    rest[0] = memoryview(rest[0])[written:]

    def _read(self, offset: int, size: int) -> bytes:
        with self._lock:
            return read_exempted(self._descriptor(), size, offset)

    def _close(self) -> None:
        with self._lock:
            if self._file is not None:
                self._file.close()
