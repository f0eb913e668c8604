"""Lets a durable replica's backlog exceed repl-backlog-size, to hold what its siblings may still lack.

A successor confirms nothing until a sibling has caught up, so a full sync would stop the shard. An in-sync
sibling is at most half a second behind, but that can be many megabytes. So a replica keeps at least the last
second of the stream. Seconds without any data do not count, because the primary may have failed. A successor
gives the reserve up once it has confirmed its data.
"""

from collections import deque

from node.base.size_limits import EXEMPT_BACKLOG_BYTES
from node.config import table as directives
from node.config.config import Config
from node.replication.confirmation import WriteConfirmation
from node.replication.stream import Stream

BYTES_MAX = 64 << 20
MAXMEMORY_DIVISOR = 8


class BacklogReserve:
    def __init__(self, config: Config, stream: Stream, confirmation: WriteConfirmation) -> None:
        self._config = config
        self._stream = stream
        self._confirmation = confirmation
        self._has_sibling = False
        self._offsets = deque([0], maxlen=3)  # at the end of the last seconds with data

    def not_counted_bytes(self) -> int:
        """The backlog's memory that maxmemory leaves out: its first megabytes, and the reserve."""
        if (backlog := self._stream.backlog) is None:
            return 0
        reserve_bytes = backlog.memory_beyond(self._config[directives.REPL_BACKLOG_SIZE])
        return reserve_bytes + min(backlog.memory_beyond(0) - reserve_bytes, EXEMPT_BACKLOG_BYTES)

    def set_copies(self, count: int) -> None:
        """Sets the number of nodes in our shard, in sync or not; 0 if it has no record."""
        self._has_sibling = count > 2
        if not self._stream.is_produced:
            self._resize()

    def every_second(self) -> None:
        if self._stream.offset != self._offsets[-1]:
            self._offsets.append(self._stream.offset)
        if not self._confirmation.has_record or self._confirmation.confirmed_offset >= 0:
            self._resize()

    def _resize(self) -> None:
        if (backlog := self._stream.backlog) is None:
            return
        size_bytes = kept_bytes = self._config[directives.REPL_BACKLOG_SIZE]
        if self._has_sibling and not self._stream.is_produced:
            share_bytes = self._config[directives.MAXMEMORY] // MAXMEMORY_DIVISOR or BYTES_MAX
            size_bytes = max(size_bytes, min(share_bytes, BYTES_MAX))
            kept_bytes = max(kept_bytes, backlog.last - self._offsets[0])
        if len(backlog) > 2 * kept_bytes:  # no sooner, since it copies them
            backlog.resize(kept_bytes)
        backlog.resize(size_bytes)
