"""A queue of bytes for a slow reader, which moves to disk what exceeds its share of memory.

The file is anonymous, and exists only once it is needed. Threads do all its I/O.
"""

from __future__ import annotations

import os
import tempfile
import threading
from collections import defaultdict, deque
from typing import IO

import trio

READ_BYTES = 512 * 1024
WRITE_BYTES = 1 << 20


class _Piece:
    __slots__ = ("data", "offset", "size")

    def __init__(self, data: bytes) -> None:
        self.data = data  # empty once it is on disk
        self.size = len(data)
        self.offset = 0


class _File:
    """For threads, which may outlive the tasks that started them."""

    def __init__(self, directory: str) -> None:
        self._file: IO[bytes] = tempfile.TemporaryFile(prefix="shoal-spool-", dir=directory, buffering=0)  # noqa: SIM115
        self._lock = threading.Lock()

    def write(self, offset: int, pieces: list[bytes]) -> None:
        with self._lock:
            for piece in pieces:
                rest = memoryview(piece)
                while rest:
                    written = os.pwrite(self._file.fileno(), rest, offset)
                    rest, offset = rest[written:], offset + written

    def read(self, offset: int, size: int) -> bytes:
        with self._lock:
            return b"" if self._file.closed else os.pread(self._file.fileno(), size, offset)

    def close(self) -> None:
        with self._lock:
            self._file.close()


class Spool:
    """Bytes are read from lane 0. Those that arrive before their turn wait in a higher lane.

    One task reads, and another runs `spill`.
    """

    def __init__(self, directory: str, memory_bytes_max: int) -> None:
        self._directory = directory
        self._memory_bytes_max = memory_bytes_max
        self._lanes: defaultdict[int, deque[_Piece]] = defaultdict(deque)
        self._lane_bytes: defaultdict[int, int] = defaultdict(int)
        self._in_memory: dict[_Piece, None] = {}  # oldest first
        self._overflow = trio.lowlevel.ParkingLot()
        self._file: _File | None = None
        self.memory_bytes = 0
        self.disk_bytes = 0

    @property
    def readable_bytes(self) -> int:
        return self._lane_bytes[0]

    def append(self, data: bytes, lane: int = 0) -> None:
        for start in range(0, len(data), WRITE_BYTES):
            piece = _Piece(data[start : start + WRITE_BYTES])
            self._lanes[lane].append(piece)
            self._in_memory[piece] = None
        self._lane_bytes[lane] += len(data)
        self.memory_bytes += len(data)
        if self.memory_bytes > self._memory_bytes_max:
            self._overflow.unpark()

    def promote(self, lane: int) -> None:
        """Moves a lane's bytes to the end of the lane below."""
        self._lanes[lane - 1] += self._lanes.pop(lane, ())
        self._lane_bytes[lane - 1] += self._lane_bytes.pop(lane, 0)

    async def read(self) -> bytes:
        """The next bytes; there must be `readable_bytes`. Raises OSError."""
        lane = self._lanes[0]
        run: list[_Piece] = []
        size, on_disk = 0, not lane[0].data
        for piece in lane:
            follows = not piece.data and piece.offset == lane[0].offset + size if on_disk else piece.data
            if size >= READ_BYTES or not follows:
                break
            run.append(piece)
            size += piece.size
        if on_disk:
            assert self._file is not None
            data = await trio.to_thread.run_sync(self._file.read, run[0].offset, size, abandon_on_cancel=True)
            if self._file is None or len(data) != size:
                raise OSError("the temporary file has ended too soon")
            self.disk_bytes -= size
        else:
            data = b"".join([piece.data for piece in run])
            self.memory_bytes -= size
        for _ in run:
            self._in_memory.pop(lane.popleft(), None)
        self._lane_bytes[0] -= size
        return data

    async def spill(self) -> None:
        """Moves the newest bytes to disk whenever there are too many, until cancelled. Raises OSError."""
        end = 0
        while True:
            while self.memory_bytes <= self._memory_bytes_max:
                await self._overflow.park()
            self._file = self._file or _File(self._directory)
            end = end if self.disk_bytes else 0
            pieces = self._newest(self.memory_bytes - self._memory_bytes_max + WRITE_BYTES)
            await trio.to_thread.run_sync(
                self._file.write, end, [piece.data for piece in pieces], abandon_on_cancel=True
            )
            for piece in pieces:
                if piece in self._in_memory:  # else it was read meanwhile
                    del self._in_memory[piece]
                    piece.data, piece.offset = b"", end
                    self.memory_bytes -= piece.size
                    self.disk_bytes += piece.size
                end += piece.size

    def _newest(self, size: int) -> list[_Piece]:
        pieces = []
        for piece in reversed(self._in_memory):
            pieces.append(piece)
            size -= piece.size
            if size <= 0:
                break
        return pieces[::-1]

    def close(self) -> None:
        """Drops all bytes. Cancel `spill` first."""
        self._lanes.clear()
        self._lane_bytes.clear()
        self._in_memory.clear()
        self.memory_bytes = self.disk_bytes = 0
        file, self._file = self._file, None
        if file is not None:
            trio.lowlevel.start_thread_soon(file.close, lambda _outcome: None)
