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
_FIGURES = b"%d %d %d %d"  # of a `DataUsage`
_AOF_GAP_BYTES = 16 << 10  # replaying a mark costs as much as 30 short commands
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
        self._aof_offset = self._aof_key_bytes = 0  # at its last mark
        self._drained_other_bytes = 0
        self._has_begun = self._is_aof_current = False
        context.databases[0].on_mark.append(self._take)

    def saved_records(
        self, writer: RdbWriter, when: int, _dialect: RdbDialect, _is_sync: bool
    ) -> Iterator[bytes]:
        usage = self._usage() if when == BEFORE_KEYS else None
        return iter([writer.aux(_FIELD, _FIGURES % usage)] if usage else ())

    def saved_commands(self) -> Iterator[bytes]:
        """These would precede the keys, so `tick` marks the next increment instead."""
        self._readers, self._aof_key_bytes, self._is_aof_current = None, 0, True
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
            self.mark_aof(_AOF_GAP_BYTES)
            if stream.is_produced and len(primary.replicas) and (usage := self._usage()):
                stream.feed_bare([b"PING", USAGE + _FIGURES % usage])
                primary.flush()

    def mark_aof(self, gap_bytes: int = 0) -> None:
        """Writes a mark if the keys' size has changed, or the file has grown by more than `gap_bytes`.

        An AOF that has only been loaded gets none, since ctl compares the times of files.
        """
        aof = self._aof
        if not aof.appender or not (aof.fed or self._is_aof_current) or StateFlag.BUSY in self._server_state:
            return
        if (usage := self._usage()) is None:
            return
        has_changed = abs(usage.key_bytes - self._aof_key_bytes) > _STEP_BYTES
        if has_changed or aof.offset - self._aof_offset > gap_bytes:
            aof.annotate(b"#%b%b\r\n" % (USAGE, _FIGURES % usage))
            self._aof_offset, self._aof_key_bytes = aof.offset, usage.key_bytes

    def remember_clients(self) -> None:
        """Call before a shutdown sends them away. They will return to this node or its successor."""
        if usage := self._usage():
            self._drained_other_bytes = usage.other_bytes

    def _usage(self) -> DataUsage | None:
        """None if the node needs no marks."""
        if not self._config[directives.MAXMEMORY]:
            return None
        usage = self._eviction.usage_for_copies(self._drained_other_bytes)
        self._has_begun |= usage.key_bytes + usage.object_bytes > _SMALL_BYTES
        return usage if self._has_begun else None

    def take_fields(self, aux: Mapping[bytes, bytes]) -> None:
        """Call when the keys of a snapshot have loaded."""
        self._eviction.follow_original(_parse(aux.get(_FIELD, b"")))

    def _take(self, mark: bytes) -> None:
        """A writable replica that evicts ignores the stream's marks, or its own keys would have no limit."""
        is_loading, follower = StateFlag.LOADING in self._server_state, self._replication.follower
        if mark.startswith(USAGE) and (is_loading or follower.is_read_only or not follower.may_evict):
            self._eviction.follow_original(_parse(mark.removeprefix(USAGE)))
            self._is_aof_current |= not is_loading


def _parse(figures: bytes) -> DataUsage | None:
    match [*map(parse_integer, figures.split()), 0]:  # the fourth is optional
        case [int(key_bytes), int(other_bytes), int(surplus_bytes), int(object_bytes), *_]:
            return DataUsage(key_bytes, other_bytes, surplus_bytes, object_bytes)
    return None
