"""Tells the copies of a node with maxmemory how much memory its data take: see `DeferredSurplus`.

A mark describes the data at its own place in the replication stream or the AOF, or those of a whole snapshot.
Other servers ignore it.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from node.base.integers import parse_integer
from node.base.state import StateFlag
from node.config import table as directives
from node.context import NodeContext
from node.engine.core.memory import counted_bytes
from node.formats.rdb.file import RdbWriter
from node.formats.rdb.foreign import BEFORE_KEYS
from node.formats.rdb.primitives import RdbDialect
from node.formats.stream_marks import USAGE
from node.memory.deferred import DataUsage
from node.memory.eviction import Eviction
from node.persistence.aof.writer import AofWriter
from node.replication.service import Replication

_FIELD = USAGE.rstrip()
_STEP_BYTES = 256 << 10  # a smaller change waits for `_PERIOD_MS`
_PERIOD_MS = 1000
_SMALL_BYTES = 1 << 20  # marks begin above this
_NO_MARKS = StateFlag.LOADING, StateFlag.ASYNC_LOADING, StateFlag.BUSY, StateFlag.PAUSED


class UsageMarks:
    """A `node.persistence.snapshot.AuxData`."""

    def __init__(
        self, context: NodeContext, eviction: Eviction, replication: Replication, aof: AofWriter
    ) -> None:
        self._config = context.config
        self._clock = context.clock
        self._changes = context.changes
        self._server_state = context.server_state
        self._eviction = eviction
        self._replication = replication
        self._aof = aof
        self._marked_bytes = self._marked_ms = self._change_count = 0
        self._readers: object = None
        self._aof_fed: int | None = aof.fed  # at the last mark; None if the AOF needs one anyway
        self._has_begun = False
        context.databases[0].on_mark.append(self._take)

    def saved_records(
        self, writer: RdbWriter, when: int, _dialect: RdbDialect, _is_sync: bool
    ) -> Iterator[bytes]:
        usage = self._usage() if when == BEFORE_KEYS else b""
        return iter([writer.aux(_FIELD, usage)] if usage else ())

    def saved_commands(self) -> Iterator[bytes]:
        """These would precede the keys, so `tick` marks the next increment instead."""
        self._readers = self._aof_fed = None
        return iter(())

    def tick(self) -> None:
        """Writes a mark if the data have changed, or have a new reader."""
        primary, stream = self._replication.primary, self._replication.stream
        if not self._config[directives.MAXMEMORY] or primary.offset_held:
            return
        readers, now_ms = (self._aof.appender, stream.replid, len(primary.replicas)), self._clock.steady_ms
        size_bytes = counted_bytes() - self._eviction.surplus_bytes
        is_old = self._changes.total != self._change_count and now_ms - self._marked_ms >= _PERIOD_MS
        is_due = is_old or readers != self._readers or abs(size_bytes - self._marked_bytes) > _STEP_BYTES
        if is_due and not any(each in self._server_state for each in _NO_MARKS):
            self._marked_bytes, self._marked_ms = size_bytes, now_ms
            self._change_count, self._readers = self._changes.total, readers
            self.mark_aof()
            if stream.is_produced and len(primary.replicas) and (usage := self._usage()):
                stream.feed_bare([b"PING", USAGE + usage])
                primary.flush()

    def mark_aof(self) -> None:
        """Leaves an unchanged AOF alone, since ctl compares the times of files."""
        aof, is_in_script = self._aof, StateFlag.BUSY in self._server_state
        if aof.appender and aof.fed != self._aof_fed and not is_in_script and (usage := self._usage()):
            aof.annotate(b"#%b%b\r\n" % (USAGE, usage))
            self._aof_fed = aof.fed

    def _usage(self) -> bytes:
        """The figures of a mark; empty if the node needs none."""
        if not self._config[directives.MAXMEMORY]:
            return b""
        usage = self._eviction.data_usage()
        self._has_begun |= usage.key_bytes > _SMALL_BYTES
        return b"%d %d" % usage if self._has_begun else b""

    def take_fields(self, aux: Mapping[bytes, bytes]) -> None:
        """Call when the keys of a snapshot have loaded."""
        self._take(USAGE + aux.get(_FIELD, b""))

    def _take(self, mark: bytes) -> None:
        if mark.startswith(USAGE):
            match [parse_integer(word) for word in mark.split()[1:3]]:
                case [int(key_bytes), int(index_bytes)]:
                    self._eviction.follow_original(DataUsage(key_bytes, index_bytes))
                case _:
                    self._eviction.follow_original(None)
            if self._eviction.surplus_bytes and StateFlag.LOADING not in self._server_state:
                self._aof_fed = None
