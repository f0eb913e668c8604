"""A queue of bytes for a slow reader, which moves to disk what exceeds its share of memory.

Its bytes are exempt from maxmemory, also after they have been read.
"""

from collections import defaultdict, deque

import trio

from node.base.folder import AnyPath
from node.observe.python_heap import SMALL_BYTES_MAX, exempted
from node.persistence.spill_file import SpillFile

READ_BYTES = 512 * 1024
WRITE_BYTES = 1 << 20
BATCH_BYTES = 4 << 20  # so that a slow disk is seen to make progress


class _Piece:
    __slots__ = ("data", "offset", "size")

    def __init__(self, data: bytes) -> None:
        self.data = exempted(data)  # empty once it is on disk
        self.size = len(data)
        self.offset = 0


class Spool:
    """Bytes are read from lane 0. Those that arrive before their turn wait in a higher lane.

    One task reads, and another runs `spill`.
    """

    def __init__(self, directory: AnyPath, memory_bytes_max: int) -> None:
        self._memory_bytes_max = memory_bytes_max
        self._lanes: defaultdict[int, deque[_Piece]] = defaultdict(deque)
        self._lane_bytes: defaultdict[int, int] = defaultdict(int)
        self._in_memory: dict[_Piece, None] = {}  # oldest first
        self._overflow = trio.lowlevel.ParkingLot()
        self._file = SpillFile(directory)
        self.memory_bytes = 0
        self.disk_bytes = 0

    @property
    def readable_bytes(self) -> int:
        return self._lane_bytes[0]

    def append(self, data: bytes, lane: int = 0) -> None:
        self._lane_bytes[lane] += len(data)
        self.memory_bytes += len(data)
        pieces = self._lanes[lane]
        if data and pieces and 0 < len(pieces[-1].data) <= SMALL_BYTES_MAX:  # too short to be exempt
            del self._in_memory[pieces[-1]]
            data = pieces.pop().data + data
        for start in range(0, len(data), WRITE_BYTES):
            piece = _Piece(data[start : start + WRITE_BYTES])
            pieces.append(piece)
            self._in_memory[piece] = None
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
            data = await self._file.read(run[0].offset, size)
            self.disk_bytes -= size
        else:
            data = exempted(b"".join([piece.data for piece in run]))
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
            end = await self._write_batch(end if self.disk_bytes else 0)

    async def _write_batch(self, end: int) -> int:
        """Writes at the offset `end`; returns the next one."""
        pieces = self._newest(min(self.memory_bytes - self._memory_bytes_max + WRITE_BYTES, BATCH_BYTES))
        await self._file.write(end, [piece.data for piece in pieces])
        for piece in pieces:
            if piece in self._in_memory:  # else it was read or extended meanwhile
                del self._in_memory[piece]
                piece.data, piece.offset = b"", end
                self.memory_bytes -= piece.size
                self.disk_bytes += piece.size
            end += piece.size
        return end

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
        self._file.close()
