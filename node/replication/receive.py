"""Receives the snapshot that follows +FULLRESYNC (`node.resp.snapshot`) into a sink.

Empty lines may come first, while the primary prepares. A sink is opened once the first line has been read,
and decides whether the file goes into a loader or to disk first.
"""

from collections.abc import Awaitable, Callable
from typing import Protocol

from node.observe.log import Log
from node.replication.handshake import HandshakeRefused, reply_line, shown
from node.resp.snapshot import SnapshotFrame
from node.resp.stream import BufferedStream


class SnapshotSink(Protocol):
    """Consumes the file. A sink that parses it knows when it has `ended`, and keeps later bytes in `rest`."""

    @property
    def ended(self) -> bool: ...
    @property
    def rest(self) -> bytes: ...
    async def feed(self, data: bytes) -> bool: ...
    async def close(self) -> None: ...


OpenSink = Callable[[int], SnapshotSink]
"""Called with the length of the file (0 if unknown)."""


class SnapshotReceiver:
    """Receives a snapshot into a sink.

    Progress is in `bytes_read` and `total_bytes` (0 while the length is not known).
    """

    def __init__(
        self, read: Callable[[], Awaitable[bytes]], connection: BufferedStream, open_sink: OpenSink, log: Log
    ) -> None:
        self._read = read
        self._connection = connection
        self._open_sink = open_sink
        self._log = log
        self.bytes_read = 0
        self.total_bytes = 0

    async def run(self, timeout_s: float) -> bytes:
        """Receives the whole file; returns the bytes after it.

        Raises HandshakeRefused, LinkError, RdbError.
        """
        line = b""
        while not line:
            line = await reply_line(self._connection, timeout_s)
        if line.startswith(b"-"):
            raise HandshakeRefused(f"MASTER aborted replication with an error: {shown(line)}")
        try:
            frame = SnapshotFrame(line)
        except ValueError:
            raise HandshakeRefused(
                f"Bad protocol from MASTER, the first byte is not '$' (we received '{shown(line)}'), "
                "are you sure the host and port are right?"
            ) from None
        self.total_bytes = frame.size_bytes or 0
        sink = self._open_sink(self.total_bytes)
        has_mark = frame.size_bytes is None
        what = "streamed RDB from master with EOF" if has_mark else f"{frame.size_bytes} bytes from master"
        self._log.notice(f"MASTER <-> REPLICA sync: receiving {what}")
        while not frame.ended:
            piece = frame.take(await self._read())
            self.bytes_read += len(piece)
            if piece and (sink.ended or (await sink.feed(piece) and has_mark and sink.rest)):
                raise HandshakeRefused(
                    "Replication stream EOF marker is broken"
                    if has_mark
                    else "the master's snapshot is shorter than its announced length"
                )
        await sink.close()
        return frame.rest
