"""Stores a primary's snapshot on disk before the old data is dropped, so that both are never in memory.

The file is anonymous and disappears with the process. It is verified before any data is dropped: it must be
an RDB of a readable version, and its checksum must be right.
"""

import tempfile
from contextlib import suppress
from typing import IO

import trio

from node.base.folder import AnyPath
from node.base.platform import sync_data
from node.formats.rdb.crc64 import crc64
from node.formats.rdb.errors import RdbError
from node.formats.rdb.file import RdbReader
from node.persistence.loading import TimeSlicer
from node.replication.handshake import HandshakeRefused

WRITE_BYTES = 2 << 20
SYNC_BYTES = 16 << 20  # a container that is nearly full can reclaim only clean pages
PIECE_BYTES = 256 * 1024
_HEAD_BYTES = 9  # the server's name and the version
_SUM_BYTES = 8
_FIRST_VERSION_WITH_SUM = 5


class Spool:
    """A sink (`node.replication.receive`) that is then read in pieces.

    Raises HandshakeRefused on disk errors.
    """

    def __init__(self, directory: AnyPath) -> None:
        self._waiting: list[bytes] = []
        self._waiting_bytes = 0
        self._written_bytes = self._synced_bytes = 0
        self._left_bytes = 0
        self._pace = TimeSlicer()
        try:
            self._file: IO[bytes] = tempfile.TemporaryFile(prefix="shoal-sync-", dir=directory)  # noqa: SIM115
        except OSError as failed:
            raise HandshakeRefused(
                f"Opening the temp file needed for MASTER <-> REPLICA synchronization: {failed.strerror}"
            ) from failed

    @property
    def ended(self) -> bool:
        """Always False, because the spool does not parse the file."""
        return False

    @property
    def rest(self) -> bytes:
        return b""

    @property
    def size_bytes(self) -> int:
        return self._written_bytes

    def discard(self) -> None:
        if self._synced_bytes:  # freeing its blocks takes long
            trio.lowlevel.start_thread_soon(self._close, lambda _outcome: None)
        else:
            self._close()

    def _close(self) -> None:
        with suppress(OSError):  # it tries again to write what a full disk has refused
            self._file.close()

    async def feed(self, data: bytes) -> bool:
        """Stores the next bytes of the file. Returns False, since the spool cannot detect the end."""
        self._waiting.append(data)
        self._waiting_bytes += len(data)
        if self._waiting_bytes >= WRITE_BYTES:
            await self._write()
        return False

    async def close(self) -> None:
        """Writes the remaining bytes at the end of the input."""
        await self._write()

    async def _write(self) -> None:
        pieces, self._waiting = self._waiting, []
        self._written_bytes += self._waiting_bytes
        self._waiting_bytes = 0
        try:
            await trio.to_thread.run_sync(self._put, pieces)
        except OSError as failed:
            raise HandshakeRefused(
                "Write error writing the DB dump file needed for MASTER <-> REPLICA synchronization: "
                f"{failed.strerror}"
            ) from failed

    def _put(self, pieces: list[bytes]) -> None:
        self._file.writelines(pieces)
        self._file.flush()
        if self._written_bytes - self._synced_bytes >= SYNC_BYTES:
            sync_data(self._file.fileno())
            self._synced_bytes = self._written_bytes

    async def verify(self, *, relaxed: bool = False) -> None:
        """Raises RdbError if the file is not an RDB, is damaged, or is too new (unless `relaxed`)."""
        crc, last, head = 0, b"", b""
        summed_bytes = self.size_bytes - _SUM_BYTES  # checksummed bytes that are still to be read
        self.rewind()
        while piece := await self.read():
            head = head or piece[:_HEAD_BYTES]
            crc = crc64(memoryview(piece)[: max(summed_bytes, 0)], crc)
            summed_bytes -= len(piece)
            last = (last + piece[-_SUM_BYTES:])[-_SUM_BYTES:]
        reader = RdbReader(relaxed=relaxed)
        for _ in reader.feed(head):
            pass
        if len(head) < _HEAD_BYTES or self.size_bytes < _HEAD_BYTES + _SUM_BYTES:
            raise RdbError(self.size_bytes, "the file ends too soon")
        stored_crc = int.from_bytes(last, "little")
        if reader.version >= _FIRST_VERSION_WITH_SUM and stored_crc and stored_crc != crc:
            raise RdbError(self.size_bytes - _SUM_BYTES, "wrong checksum")

    def rewind(self) -> None:
        """Makes the next `read` start at the beginning."""
        self._left_bytes = self.size_bytes
        self._file.seek(0)

    async def read(self) -> bytes:
        """The next piece of the file, or b"" at its end; may yield to other tasks first.

        Raises HandshakeRefused.
        """
        await self._pace.breathe()
        try:
            piece = self._file.read(min(PIECE_BYTES, self._left_bytes))
        except OSError as failed:
            raise HandshakeRefused(
                f"Reading the temp file of the MASTER <-> REPLICA synchronization: {failed.strerror}"
            ) from failed
        self._left_bytes -= len(piece)
        return piece
