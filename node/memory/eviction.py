"""maxmemory: while memory use is above the limit, keys are evicted or writes are refused.

When. Before each command the dispatcher compares the allocators' running total with `memory_alarm_bytes`, and
calls `relieve` if it is higher. Python's small objects are not in that total. They change slowly, and
measuring them may take `SHARE` of the time (`node.observe.memory`).

Only added data evicts. An excess sets `is_eviction_due` if a write that may add data finds it or leaves it
(`node.dispatch.memory_limit`), and after a start or a change of settings. Any other waits for such a write.

How much. Each call frees a margin beyond the limit, up to 1/256 of it and one batch of keys, so that a full
cache gets here once for a hundred writes. What has been added since the last call is evicted at once, within
`GROWTH_S`. The rest, as after the limit was lowered, is evicted in slices of 0.5 ms
(`maxmemory-eviction-tenacity`) between turns, so it stalls no client. These are CPU times, so that a busy
machine evicts as much as an idle one.

A worker thread evicts by itself, as `worker_quota` tells it (`node.dispatch.worker_eviction`). It leaves a
backlog, lazy freeing and all of the following to the main thread.

When the policy leaves nothing to evict, `StateFlag.OUT_OF_MEMORY` is set: the dispatcher refuses commands
that may need memory, and calls `relieve` again once a key has changed or the total is within the limit.

Nothing is evicted on a replica that leaves eviction to its primary (replica-ignore-maxmemory), during
loading, or while the node is paused or handing slots over, because others then rely on the data not changing.

Nor is anything evicted for the keys of a slot import, which may yet fail. If memory is above the limit while
a primary holds such keys, the import fails, and eviction waits until they are deleted. The keys of
slots that have left are deleted before any other is evicted.

Eviction also waits for a snapshot that has yet to free removed keys, or has no room for evicted ones.
Meanwhile memory may pass the limit by `SNAPSHOT_EXCESS`; beyond that, writes wait too.

A replica or a replayed AOF keeps remains of old keys, which their primary had freed in the background: stale
entries in the indexes of expiry times, and unused templates. So a node frees those after a start or a change
of role, before it evicts.

With string-compression, a node compresses what it can before it refuses writes, fails an import, or evicts
for what it has loaded (`node.memory.compression`).

Nothing is evicted for the dead entries of search indexes. A purge reads a whole index, so it must not run
for every write: dead entries do not count up to `DEAD_SHARE` of the limit. A full node purges any more before
it evicts, refuses writes or fails an import. Writers run its steps, and so cannot outrun it. The room that
dead documents leave in arrays is only reused, and does not count up to `VACANT_SHARE`. A dropped index is
freed before any key.

An eviction is propagated to replicas and the AOF as DEL, or UNLINK with lazyfree-lazy-eviction.

What does not count. Requests, replies and all other data in transit are *exempt*, like compression's own
memory: the allocator leaves them out of its total (`node.engine.core.memory`). Memory that is not known by
allocation is subtracted here: the backlog, a snapshot's shadows, and search queries (`node.search.budget`).

What reads and copies add to keys and indexes counts only as writes arrive (`node.memory.deferred`).

Source: https://redis.io/docs/reference/eviction/
"""

from __future__ import annotations

import math
import random
import time
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Protocol

from node.base.state import StateFlag
from node.client.blocks import Block
from node.client.client import Client
from node.client.topics import topics_bytes
from node.config import table as directives
from node.config.checks import existing_databases
from node.context import NodeContext
from node.dataset.lazyfree import LazyFree
from node.dispatch.propagation import PropagationLog
from node.dispatch.snapshot_waits import SnapshotWaits
from node.dispatch.tracked_keys import TrackedKeys
from node.engine.core import templates
from node.engine.core.memory import counted_bytes
from node.engine.keyspace.eviction import KeyEvictor
from node.engine.keyspace.repack import RepackWalk
from node.memory.compression import Compression
from node.memory.deferred import (
    USE_BYTES,
    DataUsage,
    DeferredEntries,
    DeferredSurplus,
    DeferredUses,
    IndexProgress,
    has_spare_memory,
)
from node.observe.access import AccessRecorder
from node.observe.info import Derived, Fields, If, Of, Sources
from node.observe.memory import MemoryWatch
from node.persistence.snapshot import Snapshots
from node.replication.service import Replication

if TYPE_CHECKING:  # a standalone node does not load it
    from node.slot_migration.service import Migrations

SHARE = 0.005
LAZYFREE_S = 0.002
GROWTH_S = 0.025
GO_ON_MS = 2
SNAPSHOT_EXCESS = 0.01  # of the limit
DEAD_SHARE, VACANT_SHARE = 1 / 20, 1 / 8  # of the limit
_UNPURGED_SHARE = 1 / 4  # of the limit: further dead entries, while queries still see them
_PURGE_STEP_BYTES = 6 << 10  # of growth: `DEAD_SHARE` of what a step reads
_SLICE_S = 0.0005
_AFTER_IMPORT_S = 1.0  # nothing is evicted for so long: a failed import frees its buffers after its keys
_BATCH_KEYS = 128
_LIMIT_BYTES_MAX = 1 << 62  # maxmemory has 64 bits, but the alarm is a signed C integer
_MARGIN_BYTES_MAX = 256 << 10
_LOADER_BYTES = 256 << 10  # at most, of its buffers
_STEMS_GROWTH = 16  # at most, of index entries by their small objects
_REPACK_GROWTH_BYTES_MIN = 2 << 20
_NO_REPACKING = StateFlag.LOADING, StateFlag.ASYNC_LOADING, StateFlag.BUSY
_WAIT_BYTES = 64 << 10  # of growth, before a node that may not evict asks again


class QueryMemoryUsage(Protocol):
    """The memory that queries hold: see `node.search.budget`.

    `released_bytes` grows as queries free memory, and eviction resets it.
    """

    charged_bytes: int
    released_bytes: int


class Indexes(IndexProgress, Protocol):
    """The search indexes: see `node.search.service`."""

    def dead_bytes(self) -> int: ...
    def object_bytes(self) -> int: ...
    def exempt_bytes(self) -> int: ...
    def unbuilt_bytes(self) -> int: ...
    def purge_some(self) -> bool: ...
    def dropped_bytes(self) -> int: ...
    def free_dropped(self) -> bool: ...


class Eviction:
    """Enforces maxmemory. `apply_removed` applies removals, as after expiry."""

    def __init__(
        self,
        context: NodeContext,
        *,
        lazyfree: LazyFree,
        watch: MemoryWatch,
        compression: Compression,
        accesses: AccessRecorder,
        propagation: PropagationLog,
        snapshots: Snapshots,
        snapshot_waits: SnapshotWaits,
        replication: Replication,
        migrations: Migrations | None,
        queries: QueryMemoryUsage,
        indexes: Indexes,
        tracked_keys: TrackedKeys,
        apply_removed: Callable[[], None],
    ) -> None:
        self._config = context.config
        self._log = context.log
        self._stats = context.stats
        self._uses = DeferredUses(context.changes)
        self._entries = DeferredEntries(indexes, context.changes, self._data_bytes)
        self._surplus = DeferredSurplus()
        self._server_state = context.server_state
        self._lazyfree = lazyfree
        self._watch = watch
        self._compression = compression
        self._accesses = accesses
        self._apply_removed = apply_removed
        self._queries = queries
        self._indexes = indexes
        self._tracked_keys = tracked_keys
        self._is_purging = False
        self._timers = context.timers
        self._propagation = propagation
        self._snapshots = snapshots
        self._snapshot_waits = snapshot_waits
        self._replication = replication
        self._migrations = migrations
        self.evictor = KeyEvictor(context.databases, context.server_state, random.getrandbits(64))
        self.exceeded_s = 0.0  # total time spent above the limit
        self._exceeded_since_s: float | None = None
        self._limit_bytes = self._margin_bytes = 0
        self._left_bytes = 0  # above the limit after the last call
        self._slice_s = _SLICE_S
        self._evicts = False
        self._spared_until_s = 0.0
        self._goes_on = False
        self._databases = context.databases
        self._is_new_copy = True
        self._compaction: Iterator[bool] | None = self._compact()
        self._repacking: Iterator[bool] | None = None
        self._repack_above_bytes = 0  # of `counted_bytes`, on a replica
        context.config.on_change(directives.MAXMEMORY, self._follow_limit)
        context.config.on_change_of(
            (directives.MAXMEMORY_POLICY, directives.MAXMEMORY_PROTECTED_DATABASES, directives.IMPORT_MODE),
            self._follow_policy,
        )
        context.config.on_change(directives.MAXMEMORY_EVICTION_TENACITY, self._follow_tenacity)
        context.config.on_change_of((directives.IMPORT_MODE,), self.follow_copy)
        replication.on_role_change.append(self.follow_copy)
        if migrations is not None:
            migrations.target.memory = self
        self._follow_policy()
        self._set_limit(context.config[directives.MAXMEMORY])
        self._follow_tenacity(context.config[directives.MAXMEMORY_EVICTION_TENACITY])

    # Settings

    def _set_limit(self, limit_bytes: int) -> None:
        self._limit_bytes = min(limit_bytes, _LIMIT_BYTES_MAX)
        self._margin_bytes = min(limit_bytes >> 8, _MARGIN_BYTES_MAX)
        self._server_state.set(StateFlag.MAXMEMORY, limit_bytes > 0)
        self.start_afresh()

    def start_afresh(self) -> None:
        """Like `check_again`, and an excess evicts without waiting for a write."""
        self._server_state.is_eviction_due = True
        self.check_again()

    def check_again(self) -> None:
        """Checks memory again, after `is_allowed` may have changed."""
        self._server_state.set(StateFlag.OUT_OF_MEMORY, False)
        self._snapshot_waits.hold_writes("maxmemory", False)
        self._is_purging = False
        self._server_state.memory_alarm_bytes = -_LIMIT_BYTES_MAX  # so the next command calls `relieve`
        if self._limit_bytes:
            self._go_on_soon()  # there may be none for a long time
        else:
            self._count_time(is_exceeded=False)
            self._compression.follow_memory(0, may_evict=True)

    def follow_copy(self) -> None:
        """Call after a load, an import or a change of role."""
        self._is_new_copy = True
        self._compaction = self._compact()
        self._repack_above_bytes = 0
        self._end_repacking()
        self.start_afresh()

    def _follow_limit(self, limit_bytes: int) -> None:
        if 0 < self._limit_bytes <= limit_bytes:
            self._uses.count(self._entries.count(limit_bytes - self._limit_bytes))
        else:
            self._is_new_copy = False
            self._end_repacking()
            self._uses.count_all()
            self._entries.count_all()
            if self._replication.is_primary:
                self._surplus.count_all()
        self._surplus.is_settled &= limit_bytes == self._limit_bytes
        self._set_limit(limit_bytes)
        self._fit_surplus()
        if limit_bytes and (used_bytes := self._watch.measure().used_bytes) > limit_bytes:
            self._left_bytes = used_bytes - limit_bytes
            self._log.warning(
                f"maxmemory ({limit_bytes} bytes) is below the memory in use ({used_bytes} bytes): keys will "
                "be evicted, and writes will be refused if that is not enough."
            )

    def _follow_policy(self) -> None:
        policy = self._config[directives.MAXMEMORY_POLICY]
        protected = self._config[directives.MAXMEMORY_PROTECTED_DATABASES]
        existing_databases(protected, self._config[directives.DATABASES])
        self._evicts = policy != "noeviction" and not self._config[directives.IMPORT_MODE]
        if self._evicts:
            self.evictor.choose(policy, protected)
        self.start_afresh()

    def _follow_tenacity(self, tenacity: int) -> None:
        if tenacity <= 10:
            self._slice_s = _SLICE_S * tenacity / 10
        elif tenacity < 100:
            self._slice_s = _SLICE_S * 1.15 ** (tenacity - 10)
        else:
            self._slice_s = float("inf")

    # Measuring

    def not_counted_bytes(self) -> int:
        """The memory that is not exempt, but must evict nothing."""
        exported_bytes = 0 if self._migrations is None else self._migrations.source.memory_bytes()
        return exported_bytes + self._snapshots.shadow_bytes + self._lasting_bytes()

    def _lasting_bytes(self) -> int:
        """The part of `not_counted_bytes` that is not about to be sent. A read may last for minutes."""
        backlog_bytes = self._replication.backlog_reserve.not_counted_bytes()
        index_bytes = min(self._indexes.dead_bytes(), int(DEAD_SHARE * self._limit_bytes))
        index_bytes += self._vacant_bytes() + self._entries.size_bytes
        deferred_bytes = self._uses.size_bytes() + self._surplus.size_bytes
        return self._queries.charged_bytes + deferred_bytes + backlog_bytes + index_bytes

    @property
    def surplus_bytes(self) -> int:
        return self._surplus.size_bytes

    def usage_for_copies(self, least_other_bytes: int) -> DataUsage:
        own = self._usage(self.not_counted_bytes())
        own = own._replace(other_bytes=max(own.other_bytes, least_other_bytes))
        return self._surplus.for_copies(own, self._limit_bytes)

    def _usage(self, not_counted_bytes: int) -> DataUsage:
        search_bytes = self._queries.charged_bytes + self._indexes.object_bytes()
        object_bytes = max(self._watch.object_bytes() - search_bytes, 0)
        other_bytes = self._indexes.live_bytes() - self._indexes.exempt_bytes()
        other_bytes -= self._vacant_bytes() + self._entries.size_bytes
        other_bytes += self._replication.backlog_reserve.counted_bytes()
        other_bytes += topics_bytes() + self._tracked_keys.size_bytes + object_bytes
        stale_bytes = self._counted_dead_bytes() + self._indexes.dropped_bytes()
        used_bytes = self._watch.limited_bytes() - not_counted_bytes - stale_bytes
        return DataUsage(used_bytes - other_bytes, other_bytes, self._surplus.size_bytes, object_bytes)

    def follow_original(self, original: DataUsage | None) -> None:
        """Takes what the present data needed on the node that they came from; None if that is unknown."""
        self._surplus.count_all()
        if original is not None:
            self._measure_objects()
            loader_bytes = _LOADER_BYTES if StateFlag.LOADING in self._server_state else 0
            self._surplus.compare(self._usage(self.not_counted_bytes()), original, loader_bytes)
            self._fit_surplus()

    def _fit_surplus(self, incoming_bytes: int = 0) -> None:
        """Queries and snapshots count here, since their estimates must not pass for freed memory."""
        if self._surplus.most_bytes:
            usage = self._usage(self._lasting_bytes() - self._queries.charged_bytes)
            margin_bytes = self._margin_bytes if self._evicts else 0
            self._surplus.fit(usage, self._limit_bytes, margin_bytes, incoming_bytes)

    def settle_surplus(self) -> None:
        """Called every second. Only a fresh measurement with complete indexes shows what has been freed."""
        if not self._surplus.most_bytes or StateFlag.LOADING in self._server_state:
            return
        if self._is_own_data() and not self._indexes.is_indexing():
            self._watch.measure()
            self._fit_surplus()
            self._surplus.is_settled &= any(each.count for each in self._databases)
            self._surplus.settle()

    def _data_bytes(self) -> int:
        """See `DeferredEntries`. Vacant room is left in, since scans fill it."""
        return counted_bytes() - self.not_counted_bytes() + self._entries.size_bytes + self._vacant_bytes()

    def _vacant_bytes(self) -> int:
        return min(self._indexes.vacant_bytes(), int(VACANT_SHARE * self._limit_bytes))

    def _counted_dead_bytes(self) -> int:
        return max(self._indexes.dead_bytes() - int(DEAD_SHARE * self._limit_bytes), 0)

    def _over_bytes(self, not_counted_bytes: int) -> int:
        return self._watch.limited_bytes() - not_counted_bytes - self._limit_bytes

    def _count_time(self, *, is_exceeded: bool) -> None:
        if is_exceeded and self._exceeded_since_s is None:
            self._exceeded_since_s = time.monotonic()
        elif not is_exceeded and self._exceeded_since_s is not None:
            self.exceeded_s += self._exceeding_s()
            self._exceeded_since_s = None

    def _reserved_bytes(self) -> int:
        """What the index entries of slot imports will add.

        They reuse vacant room that counts already, and as an estimate they get a copy's allowance.
        """
        if self._migrations is None or not (size_bytes := self._migrations.target.reserved_bytes()):
            return 0
        reused_bytes = self._indexes.vacant_bytes() - self._vacant_bytes()
        allowance_bytes = int(DEAD_SHARE * self._limit_bytes) - self._entries.size_bytes
        return max(size_bytes - reused_bytes - allowance_bytes, 0)

    def expect_entries(self) -> None:
        """Call when the keys of a slot import are about to be indexed."""
        if self._limit_bytes:
            self._entries.begin(self._indexes.live_bytes())

    def follow_restore(self, entry_bytes: int) -> None:
        """Defers a restored key's index entries if they fill a node that had room.

        The sender cannot foresee their size, but finds the node full before it sends another key.
        """
        not_counted_bytes = self.not_counted_bytes()
        room_bytes = entry_bytes - self._over_bytes(not_counted_bytes) - _MARGIN_BYTES_MAX // 2
        if self._evicts and self._entries.size_bytes < room_bytes < _STEMS_GROWTH * entry_bytes:
            self._watch.measure()
            self._entries.add(self._over_bytes(not_counted_bytes) + _MARGIN_BYTES_MAX)

    def is_over_limit(self) -> bool:
        """Measures now whether memory use is above the limit, or slot imports will take it there."""
        if not self._limit_bytes:
            return False
        self._watch.measure()
        over_bytes = self._over_bytes(self.not_counted_bytes()) + self._reserved_bytes()
        self._compression.follow_memory(over_bytes, may_evict=self._is_own_data())
        self._purge_for(over_bytes)
        if over_bytes > 0 and not self.is_making_room():  # the import that asks now fails
            self._spared_until_s = time.monotonic() + _AFTER_IMPORT_S
        return over_bytes > 0

    def is_making_room(self) -> bool:
        """Whether RESTORE and slot imports should `postpone` their requests."""
        return self._is_purging or self._compression.is_making_room

    def postpone(self, client: Client, argv: list[bytes]) -> Block:
        return self._compression.postpone(client, argv)

    # Evicting

    def is_allowed(self) -> bool:
        """Whether keys may be evicted.

        False while the data must not change, and on a replica that leaves eviction to its primary.
        """
        if not self._is_own_data():
            return False
        state = self._server_state
        if StateFlag.LOADING in state or StateFlag.PAUSED in state or self._propagation.depth > 0:
            return False
        return self._migrations is None or not self._migrations.is_holding

    def _is_own_data(self) -> bool:
        return self._replication.is_primary or self._replication.follower.may_evict

    def relieve(self, incoming_bytes: int = 0) -> None:
        """Frees memory if it is above the limit, decides whether writes are refused, and sets the alarm.

        The calling write needs room for `incoming_bytes`. Also called every 100 ms: memory grows without
        clients too, and shrinks by expiry.
        """
        if not self._limit_bytes:
            return
        self._uses.count_some()
        self._fit_surplus(incoming_bytes)
        if self._is_new_copy and self.is_allowed():
            self._settle_copy()
        deferred_bytes = self._surplus.size_bytes  # compression may yet make room for them
        if self._entries.is_growing:
            self._defer_entries()
            deferred_bytes += self._entries.size_bytes
        elif self._entries.size_bytes and self._has_room_for_entries():
            self._entries.count_all()
        elif self._entries.size_bytes:
            self._entries.shrink()
        if self._compression.is_repacking and self.is_allowed():
            self._repack_some()
        if self._compaction is not None and self.is_allowed():
            if next(self._compaction, False):
                self._go_on_soon()
            else:
                self._compaction = None
        not_counted_bytes = self.not_counted_bytes() - incoming_bytes
        over_bytes, is_full, self._is_purging = self._over_bytes(not_counted_bytes), False, False
        wanted_bytes = over_bytes + deferred_bytes + self._reserved_bytes()
        self._compression.follow_memory(wanted_bytes, may_evict=self._is_own_data())
        if deferred_bytes and not self._compression.is_repacking and self.is_allowed():
            self._repack_some()
        if not self._is_own_data():
            self._repack_replica(over_bytes + self._surplus.size_bytes)
        if over_bytes > 0 and self.is_allowed():
            self._measure_objects()
            is_full = not self._free(not_counted_bytes, incoming_bytes)
            not_counted_bytes = self.not_counted_bytes() - incoming_bytes
            over_bytes = self._over_bytes(not_counted_bytes)
            is_full = is_full and over_bytes > 0
        is_far_over = over_bytes > SNAPSHOT_EXCESS * self._limit_bytes
        self._snapshot_waits.hold_writes(
            "maxmemory", is_far_over and self.is_allowed() and self._waits_for_snapshot()
        )
        self._left_bytes = max(over_bytes, 0)
        self._count_time(is_exceeded=over_bytes > 0)
        state, counted = self._server_state, counted_bytes() + incoming_bytes
        if over_bytes <= 0 and self.is_allowed():
            state.is_eviction_due = False
        if self._entries.is_growing and (unbuilt_bytes := self._unbuilt_bytes()):
            # The estimate may be outdated, so some growth is always allowed.
            beyond_bytes = self._entries.written_bytes() + incoming_bytes - self._growth_bytes()
            taken_bytes = min(over_bytes + unbuilt_bytes, beyond_bytes)
            over_bytes, is_full = max(over_bytes, taken_bytes), is_full or taken_bytes > 0
        state.set(StateFlag.OUT_OF_MEMORY, is_full)
        state.memory_limit_bytes = counted - over_bytes
        wait_bytes = _PURGE_STEP_BYTES if self._is_purging else _WAIT_BYTES
        state.memory_alarm_bytes = counted + wait_bytes if over_bytes > 0 else counted - over_bytes
        self._recheck_after_sending(not_counted_bytes)

    def _settle_copy(self) -> None:
        """Keeps a start or a promotion from evicting data that has fitted before."""
        self._is_new_copy = False
        self._compression.hint_self()
        self._watch.measure()
        self.settle_surplus()
        self._repacking = self._repack() if any(each.count for each in self._databases) else None
        over_bytes = self._over_bytes(self.not_counted_bytes())
        uses_bytes = USE_BYTES * sum(each.count for each in self._databases)
        if self._accesses.usage() and 0 < over_bytes <= uses_bytes:
            self._uses.add(min(over_bytes + self._margin_bytes, uses_bytes))
        if (index_bytes := self._indexes.live_bytes()) > 0 or self._indexes.is_indexing():
            self._entries.begin(0 if over_bytes - index_bytes <= DEAD_SHARE * self._limit_bytes else None)

    def _defer_entries(self) -> None:
        if not self._indexes.is_indexing():
            self._watch.measure()
        entries, error_bytes = self._entries, int(DEAD_SHARE * self._limit_bytes)
        entries.grow(self._over_bytes(self.not_counted_bytes()) + _MARGIN_BYTES_MAX, error_bytes)
        if not entries.is_growing and entries.size_bytes > error_bytes + _MARGIN_BYTES_MAX:
            self._log.warning(
                f"The search indexes of loaded or imported keys exceed maxmemory by {entries.size_bytes} "
                "bytes. Raise the limit, or writes will evict more than they add, or be refused."
            )

    def _can_evict(self) -> bool:
        takes_any = self._config[directives.MAXMEMORY_POLICY].startswith("allkeys")
        protected = self._config[directives.MAXMEMORY_PROTECTED_DATABASES]
        return self._evicts and any(
            each.count if takes_any else len(each.expiries)
            for each in self._databases
            if each.index not in protected
        )

    def _unbuilt_bytes(self) -> int:
        """The room that writes must leave for the index entries of loaded keys, unless eviction makes it."""
        if self._can_evict() or not self.is_allowed():
            return 0
        self._measure_objects()
        return self._indexes.unbuilt_bytes()

    def _has_room_for_entries(self) -> bool:
        """Queries count here, since their charge may be above their memory."""
        not_counted_bytes = self._lasting_bytes() - self._entries.size_bytes - self._queries.charged_bytes
        return self._over_bytes(not_counted_bytes) < -_MARGIN_BYTES_MAX

    def worker_quota(self) -> tuple[int, int, int] | None:
        """Decides how a worker evicts; None if the main thread must call `relieve` instead.

        Returns the limit in terms of `counted_bytes`, the margin, and the number of samples. The caller holds
        the node's lock, but other workers are running commands.
        """
        if not self._evicts or self._left_bytes or not self._lazyfree.is_idle or not self.is_allowed():
            return None
        if self._is_new_copy or self._compaction or self._repacking or self._counted_dead_bytes():
            return None
        is_deferring = self._entries.is_growing or self._entries.size_bytes or self._surplus.most_bytes
        if is_deferring or self._indexes.dropped_bytes():
            return None
        if self._has_imported_keys() or time.monotonic() < self._spared_until_s or self._waits_for_snapshot():
            return None
        if self._compression.needs_main_thread or (self._migrations and self._migrations.has_keys_to_delete):
            return None
        self._measure_objects()
        not_counted_bytes = self.not_counted_bytes()
        self._recheck_after_sending(not_counted_bytes)
        limit_bytes = self._limit_bytes + not_counted_bytes - self._watch.uncounted_bytes()
        return limit_bytes, self._margin_bytes, self._config[directives.MAXMEMORY_SAMPLES]

    def _measure_objects(self) -> None:
        if self._queries.released_bytes > _MARGIN_BYTES_MAX:  # the last figure may include their objects
            self._queries.released_bytes = 0
            self._watch.measure()
        self._watch.measure(SHARE)

    def _recheck_after_sending(self, not_counted_bytes: int) -> None:
        """The alarm is too high once these buffers have been sent."""
        if not_counted_bytes - self._lasting_bytes() > _WAIT_BYTES:
            self._go_on_soon()

    def _has_imported_keys(self) -> bool:
        """Whether a slot import holds keys. A replica cannot fail its primary's, and waits for their end."""
        if (migrations := self._migrations) is None:
            return False
        return (
            migrations.target.holds_keys if self._replication.is_primary else migrations.tracking.is_staging
        )

    def _waits_for_snapshot(self) -> bool:
        """Whether a snapshot must make progress first. If so, `relieve` is called again soon."""
        if self._snapshots.holds_dropped_data or (self._evicts and self._snapshots.is_full):
            self._go_on_soon()
            return True
        return False

    def _free(self, not_counted_bytes: int, incoming_bytes: int) -> bool:
        """Frees memory. Returns False if more is needed and nothing is left to free."""
        if self._migrations is not None and self._migrations.has_keys_to_delete:
            has_more = self._migrations.delete_keys(LAZYFREE_S)
            self._watch.measure()  # each slot has small objects
            if has_more:
                self._go_on_soon()
                return True
        if not self._lazyfree.is_idle and self._lazyfree.work(LAZYFREE_S):  # this may be enough
            self._go_on_soon()
            return True
        if self._compaction is not None or self._free_dropped_indexes(not_counted_bytes):
            return True
        if (self._compression.is_repacking or self._repack_some()) and self._awaits_repacking(incoming_bytes):
            return True
        over_bytes = self._over_bytes(not_counted_bytes)
        growth_bytes = over_bytes - self._left_bytes
        over_bytes -= self._purge_for(over_bytes)
        if over_bytes <= 0 or self._waits_for_snapshot() or self._compression.makes_room(over_bytes):
            return True
        if self._migrations is not None and self._has_imported_keys():
            self._spared_until_s = time.monotonic() + _AFTER_IMPORT_S
            self._migrations.target.release_memory()
        if time.monotonic() < self._spared_until_s:
            return True
        if self._evicts and (not self._server_state.is_eviction_due or self._evict(over_bytes, growth_bytes)):
            return True
        self._compression.press(max(over_bytes - incoming_bytes, 0))
        if self._compression.makes_room(over_bytes):
            return True
        if StateFlag.OUT_OF_MEMORY not in self._server_state:
            self._watch.measure()  # never begin to refuse on an old figure
        return False

    def _free_dropped_indexes(self, not_counted_bytes: int) -> bool:
        """Returns whether that has removed the excess, or may yet."""
        end_s = time.thread_time() + GROWTH_S
        while self._indexes.free_dropped():
            if self._over_bytes(not_counted_bytes) <= 0 or time.thread_time() > end_s:
                self._go_on_soon()
                return True
        return False

    def _purge_for(self, over_bytes: int) -> int:
        """Purges indexes if that may remove the excess. Returns how much of it to leave to purges."""
        hoped_bytes = 2 * self._counted_dead_bytes()  # it is an estimate
        self._is_purging = 0 < over_bytes <= hoped_bytes and self._indexes.purge_some()
        if not self._is_purging:
            return min(hoped_bytes, int(_UNPURGED_SHARE * self._limit_bytes))
        end_s = time.thread_time() + GROWTH_S
        for _ in range(1, (over_bytes - self._left_bytes) // _PURGE_STEP_BYTES):
            if time.thread_time() > end_s or not self._counted_dead_bytes() or not self._indexes.purge_some():
                break
        if not self._counted_dead_bytes():
            self._watch.measure()  # stems are small objects
        self._go_on_soon()
        return over_bytes

    def _awaits_repacking(self, incoming_bytes: int) -> bool:
        """Whether writes may pass the limit meanwhile, to save keys or an import."""
        is_importing = self._config[directives.IMPORT_MODE] or self._has_imported_keys()
        return incoming_bytes <= self._growth_bytes() and (is_importing or self._can_evict())

    def _repack_some(self) -> bool:
        """Returns whether more is left. The first excess begins the work, and `relieve` continues it."""
        before_bytes = counted_bytes()
        if self._repacking is not None and next(self._repacking, False):
            self._compression.is_repacking = True
            self._go_on_soon()
        else:
            self._end_repacking()
        self._surplus.repacked_bytes += before_bytes - counted_bytes()
        return self._compression.is_repacking

    def _repack_replica(self, over_bytes: int) -> None:
        """Shrinks a replica above its limit as a promotion would, so that INFO tells whether that evicts."""
        if self._propagation.depth or any(each in self._server_state for each in _NO_REPACKING):
            return
        if over_bytes <= 0:
            self._repack_above_bytes = min(self._repack_above_bytes, counted_bytes() + self._growth_bytes())
        elif self._repacking is None and counted_bytes() > self._repack_above_bytes:
            self._repacking = self._repack()
        if self._repacking is not None and not self._repack_some():
            self._repack_above_bytes = counted_bytes() + self._growth_bytes()

    def _growth_bytes(self) -> int:
        return max(self._limit_bytes // 50, _REPACK_GROWTH_BYTES_MIN)

    def _end_repacking(self) -> None:
        self._repacking, self._compression.is_repacking = None, False

    def _repack(self) -> Iterator[bool]:
        """Shrinks a copy's values before it first evicts. The first pass may only create templates.

        It gives up if memory grows meanwhile.
        """
        until_bytes = max(self._over_bytes(self.not_counted_bytes()), 0) + self._growth_bytes()
        compresses = self._compression.is_on or self._config[directives.LIST_COMPRESS_DEPTH] > 0
        passes = 2 if templates.usage()[0] else int(compresses or self._evicts)
        walked: list[int] = []
        while walked != (contents := [id(each.slots) for each in self._databases]):  # SWAPDB changes them
            walked = contents
            for walk in map(RepackWalk, passes * [each for each in self._databases if each.count]):
                while self._over_bytes(self.not_counted_bytes()) < until_bytes and walk.run():
                    yield True

    def _compact(self) -> Iterator[bool]:
        """Frees the remains of old keys. Yields True after each step but the last."""
        for database in self._databases:
            slot = 0
            while slot := database.expiries.compact(slot):
                yield True
            database.field_expiries.compact()
        if StateFlag.ASYNC_LOADING not in self._server_state:  # its hashes are yet to come
            templates.purge()

    def _evict(self, over_bytes: int, growth_bytes: int) -> bool:
        """Evicts within its time budget; False if nothing is left to evict."""
        wanted_bytes = over_bytes + self._margin_bytes
        samples, now_ms = self._config[directives.MAXMEMORY_SAMPLES], self._accesses.now_ms
        begin_s, freed_bytes = time.thread_time(), 0
        while True:
            count, freed = self.evictor.evict(samples, now_ms, wanted_bytes - freed_bytes, _BATCH_KEYS)
            self._stats.evicted_keys += count
            dead_bytes = self._indexes.dead_bytes()
            self._apply_removed()
            freed_bytes += freed + self._indexes.dead_bytes() - dead_bytes
            if not count or freed_bytes >= over_bytes:
                break
            if time.thread_time() - begin_s > max(
                self._slice_s, GROWTH_S if freed_bytes < growth_bytes else 0
            ):
                break
        self._surplus.count(self._entries.count(freed_bytes // 2))
        if freed_bytes >= over_bytes:  # no sooner, or each rescue would add to the excess of the last
            self._compression.relax()
        has_more = count + self.evictor.spared > 0
        if has_more and (freed_bytes < over_bytes or not self._lazyfree.is_idle):
            self._go_on_soon()
        return has_more

    def _go_on_soon(self) -> None:
        if not self._goes_on:
            self._goes_on = True
            self._timers.after(GO_ON_MS, self._go_on)

    def _go_on(self) -> None:
        self._goes_on = False
        self.relieve()

    # INFO

    def info_memory(self) -> Sources:
        """Fields of INFO memory."""
        return {"mem_not_counted_for_evict": self._harmless_bytes}

    def info_protection(self) -> Fields:
        """Fields of INFO memory, while databases are protected."""
        if not (protected := self._config[directives.MAXMEMORY_PROTECTED_DATABASES]):
            return ()
        return (
            ("maxmemory_protected_databases", " ".join(f"db{number}" for number in sorted(protected))),
            ("maxmemory_unprotected_policy", self._config[directives.MAXMEMORY_POLICY]),
        )

    def info_surplus(self) -> Fields:
        """Fields of INFO memory, while a copy is larger than its original."""
        return (("mem_copy_deferred", self._surplus.size_bytes),) if self._surplus.size_bytes else ()

    def info_indexes(self) -> Fields:
        """Fields of INFO memory, for a node with search indexes."""
        if not self._limit_bytes:
            return ()
        live_bytes = self._indexes.live_bytes()
        most_bytes = (
            live_bytes if has_spare_memory() else min(live_bytes, int(DEAD_SHARE * self._limit_bytes))
        )
        return (
            ("mem_indexes", live_bytes),
            ("mem_indexes_deferred", self._entries.size_bytes),
            ("mem_indexes_deferrable", most_bytes),
        )

    def _harmless_bytes(self) -> int:
        """All memory that evicts nothing."""
        index_bytes = self._counted_dead_bytes() + self._indexes.dropped_bytes()
        return self.not_counted_bytes() + self._watch.exempt_bytes() + index_bytes

    def info_stats(self) -> Sources:
        """Fields of INFO stats."""
        current_s = If(Of(self, "_exceeded_since_s"), self._exceeding_s, 0.0)
        return {
            "total_eviction_exceeded_time": Derived(_in_ms, Of(self, "exceeded_s"), current_s),
            "current_eviction_exceeded_time": Derived(_in_ms, current_s),
        }

    def _exceeding_s(self) -> float:
        """How long memory use has currently been above the limit."""
        return 0.0 if self._exceeded_since_s is None else time.monotonic() - self._exceeded_since_s


def _in_ms(*parts_s: float) -> int:
    """Rounds up, since 0 means that memory is within the limit."""
    return math.ceil(sum(parts_s) * 1000)
