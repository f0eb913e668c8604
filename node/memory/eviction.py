"""maxmemory: while memory use is above the limit, keys are evicted or writes are refused.

Only added data evicts. Before each command the dispatcher compares the allocators' running total with
`memory_alarm_bytes`, and calls `relieve` if it is higher. That evicts if a write has found or left the
excess, or a setting has changed (`node.dispatch.memory_limit`). Data in transit do not count
(`node.engine.core.memory`), nor does `not_counted_bytes`.

A copy evicts nothing by itself. A load, a promotion or an import leaves the node an allowance above the limit
(`node.memory.allowance`), and writes then evict twice what they add until it is gone. What ctl copies to a
full node gets OOM, and a slot import fails, unless the node is a cache with an `allkeys-*` policy.

Keys go last. `_free` first frees what no client can miss, and compresses what it can. If the policy then
leaves nothing to evict, `StateFlag.OUT_OF_MEMORY` makes the dispatcher refuse commands that may need memory.

Nothing is evicted while others rely on the data not changing (`is_allowed`), or while a snapshot would keep
the evicted keys in memory. Beyond `SNAPSHOT_EXCESS`, writes wait for that snapshot too.

Source: https://redis.io/docs/reference/eviction/
"""

import math
import random
import time
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Protocol

from node.base.copy_marks import EVICTS_KEYS, SPARES_KEYS
from node.base.state import StateFlag
from node.client.blocks import Block
from node.client.client import Client
from node.client.marked import marked_clients
from node.config import table as directives
from node.config.checks import existing_databases
from node.context import NodeContext
from node.dataset.lazyfree import LazyFree
from node.dispatch.propagation import PropagationLog
from node.dispatch.snapshot_waits import SnapshotWaits
from node.engine.core import templates
from node.engine.core.memory import counted_bytes
from node.engine.keyspace.eviction import KeyEvictor
from node.engine.keyspace.repack import RepackWalk
from node.memory.allowance import Allowance
from node.memory.compression import Compression
from node.observe.access import AccessRecorder
from node.observe.info import Derived, Fields, If, Of, Sources
from node.observe.memory import MemoryWatch
from node.persistence.snapshot import Snapshots
from node.replication.service import Replication

if TYPE_CHECKING:  # a standalone node does not load it
    from node.slot_migration.service import Migrations

SHARE = 0.005  # of the time, for measuring Python's small objects, which the running total lacks
LAZYFREE_S = 0.002
GROWTH_S = 0.025
GO_ON_MS = 2
SNAPSHOT_EXCESS = 0.01  # of the limit
DEAD_SHARE = 1 / 20  # of the limit: dead index entries that do not count, since a purge reads a whole index
VACANT_SHARE = 1 / 8  # of the limit: the places of dead documents that do not count, and are only reused
_COPY_FREE_SHARE = 1 / 50  # of the limit: the free memory that an allowance leaves
_UNEVICTABLE_ALLOWANCE_SHARE = 1 / 10  # of the limit: the largest allowance of a node that cannot evict
_UNPURGED_SHARE = 1 / 4  # of the limit: further dead entries, while queries still see them
_PURGE_STEP_BYTES = 6 << 10  # of growth: `DEAD_SHARE` of what a step reads
_SLICE_S = 0.0005
_AFTER_IMPORT_S = 1.0  # nothing is evicted for so long: a failed import frees its buffers after its keys
_BATCH_KEYS = 128
_LIMIT_BYTES_MAX = 1 << 62  # maxmemory has 64 bits, but the alarm is a signed C integer
_MARGIN_BYTES_MAX = 256 << 10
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


class Indexes(Protocol):
    """The search indexes: see `node.search.service`."""

    def is_indexing(self) -> bool: ...
    def scanned_bytes(self) -> int: ...
    def live_bytes(self) -> int: ...
    def dead_bytes(self) -> int: ...
    def vacant_bytes(self) -> int: ...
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
        apply_removed: Callable[[], None],
    ) -> None:
        self._config = context.config
        self._log = context.log
        self._stats = context.stats
        self._allowance = Allowance()
        self._server_state = context.server_state
        self._lazyfree = lazyfree
        self._watch = watch
        self._compression = compression
        self._accesses = accesses
        self._apply_removed = apply_removed
        self._queries = queries
        self._indexes = indexes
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
        context.config.on_change_of((directives.REPLICA_IGNORE_MAXMEMORY,), self._end_replica_allowance)
        replication.on_role_change.append(self.follow_copy)
        context.clients.on_removed.append(marked_clients.discard)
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
        if not 0 < self._limit_bytes <= limit_bytes:
            self._is_new_copy = False
            self._end_repacking()
            self._allowance.end()
        self._set_limit(limit_bytes)
        if limit_bytes and (used_bytes := self._watch.measure().used_bytes) > limit_bytes:
            self._left_bytes = used_bytes - limit_bytes
            self._log.warning(
                f"maxmemory ({limit_bytes} bytes) is below the memory in use ({used_bytes} bytes): keys will "
                "be evicted, and writes will be refused if that is not enough."
            )

    def _end_replica_allowance(self) -> None:
        if not self._replication.is_primary:
            self._is_new_copy = False
            self._allowance.end()
            self.start_afresh()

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
        index_bytes = 0
        if dead_bytes := self._indexes.dead_bytes():
            index_bytes = min(dead_bytes, int(DEAD_SHARE * self._limit_bytes))
        if vacant_bytes := self._indexes.vacant_bytes():
            index_bytes += min(vacant_bytes, int(VACANT_SHARE * self._limit_bytes))
        return self._queries.charged_bytes + self._allowance.size_bytes + backlog_bytes + index_bytes

    def _counted_dead_bytes(self) -> int:
        dead_bytes = self._indexes.dead_bytes()
        return dead_bytes and max(dead_bytes - int(DEAD_SHARE * self._limit_bytes), 0)

    def _over_bytes(self, not_counted_bytes: int) -> int:
        return self._watch.limited_bytes() - not_counted_bytes - self._limit_bytes

    def _excess_bytes(self) -> int:
        """How far memory is above the limit itself, without the allowance."""
        return self._over_bytes(self.not_counted_bytes()) + self._allowance.size_bytes

    def _count_time(self, *, is_exceeded: bool) -> None:
        if is_exceeded and self._exceeded_since_s is None:
            self._exceeded_since_s = time.monotonic()
        elif not is_exceeded and self._exceeded_since_s is not None:
            self.exceeded_s += self._exceeding_s()
            self._exceeded_since_s = None

    def refuses_import(self) -> bool:
        """Whether a slot import must fail, or wait if `is_making_room`. A cache evicts for it first."""
        is_over = self._is_over_limit()
        if not is_over or self.is_making_room():
            return is_over
        if self._evicts_for_imports():
            self._server_state.is_eviction_due, self._spared_until_s = True, 0.0
            self.relieve()
            return StateFlag.OUT_OF_MEMORY in self._server_state
        self._spared_until_s = time.monotonic() + _AFTER_IMPORT_S  # the import now fails
        return True

    def refuses_copy(self, client: Client, size_bytes: int, is_migrated: bool) -> bool:
        """Whether a write of ctl's, or a key that ctl has sent by MIGRATE, would evict without consent."""
        if not self._evicts or self._is_cache():
            return False
        if client.lib_name != SPARES_KEYS and not (is_migrated and self._has_mark(SPARES_KEYS)):
            return False
        while self._excess_bytes() + size_bytes > 0 and self._lazyfree.work(LAZYFREE_S):
            pass
        return self._is_over_limit(size_bytes)

    def _is_cache(self) -> bool:
        return self._config[directives.MAXMEMORY_POLICY].startswith("allkeys")

    def _has_mark(self, mark: bytes) -> bool:
        return any(client.lib_name == mark for client in marked_clients)

    def _evicts_for_imports(self) -> bool:
        if self._is_cache():
            return self._can_evict() or self._evicts_after_imports()
        return self._can_evict() and self._has_mark(EVICTS_KEYS)

    def _evicts_after_imports(self) -> bool:
        """Whether a cache may pass its limit for staged keys, since it can evict them once published.

        An unsharded database moves in one step, and may have filled its source.
        """
        if self._migrations is None or not (self._evicts and self._is_cache()):
            return False
        staged = self._migrations.target.importing_databases()
        protected = self._config[directives.MAXMEMORY_PROTECTED_DATABASES]
        if not staged or staged & protected:
            return False
        return self._excess_bytes() <= _UNEVICTABLE_ALLOWANCE_SHARE * self._limit_bytes

    def _is_over_limit(self, incoming_bytes: int = 0) -> bool:
        """Measures now whether memory use is above the limit. A slot import cannot use the allowance."""
        if not self._limit_bytes:
            return False
        self._watch.measure()
        over_bytes = self._excess_bytes() + incoming_bytes
        self._compression.follow_memory(over_bytes, may_evict=self._is_own_data())
        self._purge_for(over_bytes)
        return over_bytes > 0

    def is_making_room(self) -> bool:
        """Whether RESTORE and slot imports should `postpone` their requests."""
        return self._is_purging or self._compression.is_making_room

    def postpone(self, client: Client, argv: list[bytes]) -> Block:
        return self._compression.postpone(client, argv)

    # The allowance

    def expect_entries(self) -> None:
        """Call when a slot import has published its keys. If they fit, their index entries evict nothing."""
        if self._limit_bytes and self._indexes.is_indexing() and self._excess_bytes() <= 0:
            self._begin_allowance()

    def follow_restore(self, entry_bytes: int) -> None:
        """Likewise for a restored key, whose entries have been added.

        The sender cannot foresee their size, but finds the node full before it sends another key.
        """
        free_bytes = entry_bytes - self._excess_bytes() - _MARGIN_BYTES_MAX // 2
        if self._evicts and 0 < free_bytes < _STEMS_GROWTH * entry_bytes:
            self._begin_allowance()

    def _begin_allowance(self) -> None:
        if any(each.count for each in self._databases):
            self._allowance.begin(self._needed_bytes(), self._indexed_bytes())

    def _follow_allowance(self) -> None:
        allowance = self._allowance
        if not self._is_own_data():  # so that a replica's INFO shows what a promotion would allow
            self._begin_allowance()
        is_final = allowance.is_growing and self._is_own_data() and not self._indexes.is_indexing()
        if is_final:
            self._watch.measure()
        if allowance.is_growing or allowance.size_bytes:
            needed_bytes = self._needed_bytes()
            if not self._can_evict():
                needed_bytes = min(needed_bytes, int(_UNEVICTABLE_ALLOWANCE_SHARE * self._limit_bytes))
            allowance.follow(needed_bytes, self._indexed_bytes())
        if is_final:
            allowance.is_growing = False
            if (excess_bytes := self._excess_bytes()) > self._copy_free_bytes():
                self._log.warning(
                    f"The loaded or imported data exceed maxmemory by {excess_bytes} bytes. "
                    "Raise the limit, or writes will evict more than they add, or be refused."
                )

    def _needed_bytes(self) -> int:
        """Queries and snapshots count here, since their estimates must not pass for freed memory."""
        not_counted_bytes = self._lasting_bytes() - self._queries.charged_bytes - self._allowance.size_bytes
        return self._over_bytes(not_counted_bytes) + self._copy_free_bytes()

    def _copy_free_bytes(self) -> int:
        return max(int(_COPY_FREE_SHARE * self._limit_bytes), _MARGIN_BYTES_MAX)

    def _indexed_bytes(self) -> int:
        """Includes Python's small objects, since stems are such."""
        return self._indexes.scanned_bytes() + self._watch.uncounted_bytes()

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
        if self._is_new_copy and self.is_allowed():
            self._settle_copy()
        self._follow_allowance()
        if self._compression.is_repacking and self.is_allowed():
            self._repack_some()
        if self._compaction is not None and self.is_allowed():
            if next(self._compaction, False):
                self._go_on_soon()
            else:
                self._compaction = None
        not_counted_bytes = self.not_counted_bytes() - incoming_bytes
        over_bytes, is_full, self._is_purging = self._over_bytes(not_counted_bytes), False, False
        excess_bytes = over_bytes + self._allowance.size_bytes  # compression and repacking may yet remove it
        self._compression.follow_memory(excess_bytes, may_evict=self._is_own_data())
        if self._allowance.size_bytes and not self._compression.is_repacking and self.is_allowed():
            self._repack_some()
        if not self._is_own_data():
            self._repack_replica(excess_bytes)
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
        self._repacking = self._repack() if any(each.count for each in self._databases) else None
        if not self._config[directives.IMPORT_MODE]:  # that import is yet to come
            self._begin_allowance()

    def _can_evict(self) -> bool:
        takes_any = self._config[directives.MAXMEMORY_POLICY].startswith("allkeys")
        protected = self._config[directives.MAXMEMORY_PROTECTED_DATABASES]
        return self._evicts and any(
            each.count if takes_any else len(each.expiries)
            for each in self._databases
            if each.index not in protected
        )

    def worker_quota(self) -> tuple[int, int, int] | None:
        """Decides how a worker evicts; None if the main thread must call `relieve` instead.

        Returns the limit in terms of `counted_bytes`, the margin, and the number of samples. The caller holds
        the node's lock, but other workers are running commands.
        """
        if not self._evicts or self._left_bytes or not self._lazyfree.is_idle or not self.is_allowed():
            return None
        if self._is_new_copy or self._compaction or self._repacking or self._counted_dead_bytes():
            return None
        if self._allowance.is_growing or self._allowance.size_bytes or self._indexes.dropped_bytes():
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
        if self._migrations is not None and self._has_imported_keys() and not self._evicts_for_imports():
            self._spared_until_s = time.monotonic() + _AFTER_IMPORT_S
            self._migrations.target.release_memory()
        if time.monotonic() < self._spared_until_s:
            return True
        if self._evicts and (not self._server_state.is_eviction_due or self._evict(over_bytes, growth_bytes)):
            return True
        if self._evicts_after_imports():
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
        """Purges indexes if that may remove the excess. Returns how much of it to leave to purges.

        Writers run the steps, and so cannot outrun a purge.
        """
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
        if self._repacking is not None and next(self._repacking, False):
            self._compression.is_repacking = True
            self._go_on_soon()
        else:
            self._end_repacking()
        return self._compression.is_repacking

    def _repack_replica(self, over_bytes: int) -> None:
        """Shrinks a replica above its limit as a promotion would."""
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
        """Frees the remains of old keys that a replica or a replayed AOF keeps, and their primary had freed.

        Yields True after each step but the last.
        """
        for database in self._databases:
            slot = 0
            while slot := database.expiries.compact(slot):
                yield True
            database.field_expiries.compact()
        if StateFlag.ASYNC_LOADING not in self._server_state:  # its hashes are yet to come
            templates.purge()

    def _evict(self, over_bytes: int, growth_bytes: int) -> bool:
        """Evicts the excess and a margin, so that a full cache gets here once for a hundred writes.

        `growth_bytes`, which were added since the last call, go within `GROWTH_S`. The rest, as after the
        limit was lowered, goes in slices that stall no client. These are CPU times, so that a busy machine
        evicts as much as an idle one. Returns False if nothing is left to evict.
        """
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
        self._allowance.reduce(max(freed_bytes, 0) // 2)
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

    def info_allowance(self) -> Sources:
        """Fields of INFO memory, while there is an allowance."""
        size_bytes = Of(self, "_allowance.size_bytes")
        return {"mem_copy_deferred": If(size_bytes, size_bytes, None)}

    def info_indexes(self) -> Fields:
        """Fields of INFO memory, for a node with search indexes."""
        if not self._limit_bytes:
            return ()
        live_bytes = self._indexes.live_bytes()
        return (
            ("mem_indexes", live_bytes),
            ("mem_indexes_deferred", min(self._allowance.size_bytes, live_bytes)),
            ("mem_indexes_deferrable", live_bytes),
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
