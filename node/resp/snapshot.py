r"""The framing of the snapshot that follows +FULLRESYNC, for replicas and for ctl.

    $<length>\r\n, then that many bytes                    (the primary had the whole file)
    $EOF:<40 bytes>\r\n, the file, the same 40 bytes       (the primary streams it; the mark is random)

Source: Redis's replication protocol, "disk-less" and "disk-backed" synchronisation.
"""

from node.base.integers import parse_integer

MARK_BYTES = 40


class SnapshotFrame:
    """Separates the file from what follows it. `size_bytes` is None if a mark ends the file. Once it has
    `ended`, `rest` holds the bytes that came after it.
    """

    def __init__(self, line: bytes) -> None:
        """Takes the first line that is not empty. Raises ValueError unless it announces a snapshot."""
        self._mark = line[5:] if line.startswith(b"$EOF:") and len(line) == 5 + MARK_BYTES else b""
        self.size_bytes = parse_integer(line[1:]) if line.startswith(b"$") else None
        if not self._mark and (self.size_bytes is None or self.size_bytes < 0):
            raise ValueError(line)
        self._left_bytes = self.size_bytes or 0
        self.ended = self.size_bytes == 0
        self.rest = b""

    def take(self, data: bytes) -> bytes:
        """Returns the next bytes of the file. Bytes that may begin the mark are held back."""
        if not self._mark:
            piece, self.rest = data[: self._left_bytes], data[self._left_bytes :]
            self._left_bytes -= len(piece)
            self.ended = not self._left_bytes
            return piece
        piece, mark, self.rest = (self.rest + data).partition(self._mark)
        self.ended = bool(mark)
        if not mark and (start := piece.find(self._mark[0], 1 - MARK_BYTES)) >= 0:
            piece, self.rest = piece[:start], piece[start:]
        return piece
