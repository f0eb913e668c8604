"""maxmemory: while memory use is above the limit, keys are evicted or writes are refused.

When to measure. Redis checks before each command, since its allocator's figure is free to read; ours is not
(`node.observe.memory`). So we measure at most once per turn, spend at most `SHARE` of the time on it,
and skip it while the process's private pages are below the limit. Between measurements we estimate: the last
figure, plus the bytes received since times the recent memory growth per byte received.

How long to evict. In Redis each command may wait for 0.5 ms of eviction (`maxmemory-eviction-tenacity`). A
turn serves many commands, so it may spend that much for each of them, up to `TURN_S`. The remaining work
continues in and between later turns, so lowering the limit stalls no client. That alone would not keep up
with writers that fill memory faster than a slice frees it. So the last turn's growth is evicted at once,
within `GROWTH_S`. These are CPU times, so that a busy machine evicts as much as an idle one.

Freed memory is estimated key by key until the next measurement. When the policy
leaves nothing to evict, `StateFlag.OUT_OF_MEMORY` is set: the dispatcher refuses commands that may need
memory. `is_full` measures again if anything has changed in the meantime, since that may have been a DEL.

Nothing is evicted on a replica that leaves eviction to its primary (replica-ignore-maxmemory), during
loading, or while the node is paused or handing slots over, because others then rely on the data not changing.

Nor is anything evicted for the keys of a slot import, which may yet fail. If memory is above the limit while
a primary holds such keys, the import fails, and eviction waits until they are deleted.

An eviction is propagated to replicas and the AOF as DEL, or UNLINK with lazyfree-lazy-eviction. Replica and
AOF buffers are not counted: a burst of evictions fills them, and would otherwise cause more evictions.

Source: https://redis.io/docs/reference/eviction/
"""

from __future__ import annotations

import random
import time
from collections.abc import Callable

from node.base.state import ServerState, StateFlag
from node.config import table as directives
from node.config.config import Config
from node.engine.keyspace.victims import Victims
from node.keyspace.changes import Changes
from node.keyspace.database import Database
from node.keyspace.disposal import Disposal
from node.observe.access import Accesses
from node.observe.info import Sources
from node.observe.log import Log
from node.observe.memory import MemoryWatch
from node.observe.stats import Stats

SHARE = 0.05
LOOK_S = 0.01
QUIET_LOOK_S = 0.1
TURN_S = 0.002
GROWTH_S = 0.025
GO_ON_MS = 2
_SLICE_S = 0.0005
_AFTER_IMPORT_S = 1.0  # nothing is evicted for so long: a failed import frees its buffers after its keys
_BATCH_KEYS = 64
_GROWTH_MAX = 8.0
_LEARN_BYTES = 4096


class Eviction:
    """One per node. The callbacks in `turns` run before each turn. `apply_removed` applies removals, as after
    expiry. `later` calls back after some milliseconds. `is_allowed` says whether keys may be evicted now, and
    `not_counted_bytes` how much memory to disregard. `has_imported_keys` says whether slot imports use
    memory, and `fail_imports` makes them release it.
    """

    def __init__(
        self,
        config: Config,
        log: Log,
        stats: Stats,
        server_state: ServerState,
        databases: list[Database],
        changes: Changes,
        disposal: Disposal,
        watch: MemoryWatch,
        accesses: Accesses,
        turns: list[Callable[[], None]],
        apply_removed: Callable[[], None],
        later: Callable[[int, Callable[[], None]], object],
        is_replica: Callable[[], bool],
        is_allowed: Callable[[], bool],
        not_counted_bytes: Callable[[], int],
        has_imported_keys: Callable[[], bool],
        fail_imports: Callable[[], None],
        rng: random.Random | None = None,
    ) -> None:
        self._config = config
        self._log = log
        self._stats = stats
        self._server_state = server_state
        self._changes = changes
        self._disposal = disposal
        self._watch = watch
        self._accesses = accesses
        self._turns = turns
        self._apply_removed = apply_removed
        self._later = later
        self._victims = Victims(databases, (rng or random).getrandbits(64))
        self.is_replica = is_replica
        self.is_allowed = is_allowed
        self.not_counted_bytes = not_counted_bytes
        self._has_imported_keys = has_imported_keys
        self._fail_imports = fail_imports
        self.exceeded_s = 0.0  # total time spent above the limit
        self._exceeded_since_s: float | None = None
        self._limit_bytes = 0
        self._slice_s = _SLICE_S
        self._evicts = False
        self._spared_until_s = 0.0
        self._goes_on = False
        self._forget_looks()
        config.on_change(directives.MAXMEMORY, self._follow_limit)
        config.on_change_of((directives.MAXMEMORY_POLICY, directives.IMPORT_MODE), self._follow_policy)
        config.on_change(directives.MAXMEMORY_EVICTION_TENACITY, self._follow_tenacity)
        self._follow_policy()
        self._set_limit(config[directives.MAXMEMORY])
        self._follow_tenacity(config[directives.MAXMEMORY_EVICTION_TENACITY])

    # Settings

    def _set_limit(self, limit_bytes: int) -> None:
        if self._limit_bytes:
            self._turns.remove(self.turn)
        self._limit_bytes = limit_bytes
        self._forget_looks()
        if limit_bytes:
            self._turns.append(self.turn)
            self._go_on_soon()  # there may be no request for a long time
        else:
            self._settle(full=False)

    def _follow_limit(self, limit_bytes: int) -> None:
        self._set_limit(limit_bytes)
        if limit_bytes and (used_bytes := self._watch.look().used_bytes) > limit_bytes:
            self._log.warning(
                f"maxmemory ({limit_bytes} bytes) is below the memory in use ({used_bytes} bytes): keys will "
                "be evicted, and writes will be refused if that is not enough."
            )
            self._settle(full=not self._evicts and self.is_allowed())  # refuse even the next request

    def _follow_policy(self) -> None:
        policy = self._config[directives.MAXMEMORY_POLICY]
        self._evicts = policy != "noeviction" and not self._config[directives.IMPORT_MODE]
        if self._evicts:
            self._victims.choose(policy)
        if self._limit_bytes:
            self._looked_s = 0.0
            self._go_on_soon()

    def _follow_tenacity(self, tenacity: int) -> None:
        if tenacity <= 10:
            self._slice_s = _SLICE_S * tenacity / 10
        elif tenacity < 100:
            self._slice_s = _SLICE_S * 1.15 ** (tenacity - 10)
        else:
            self._slice_s = float("inf")

    # Measuring

    def _forget_looks(self) -> None:
        self._looked_s = 0.0
        self._over_bytes = -self._limit_bytes  # at the last measurement
        self._is_exact = False
        self._freed_bytes = 0  # since then, estimated
        self._growth = 2.0  # bytes of memory growth per byte received
        self._received_then = self._received_last = self._stats.input_bytes
        self._commands_last = self._stats.commands_processed
        self._changes_then = 0

    def _expected_over(self) -> float:
        received = max(0, self._stats.input_bytes - self._received_then)
        return self._over_bytes + self._growth * received - self._freed_bytes

    def _look(self, now_s: float, *, exactly: bool = False) -> None:
        limit_bytes = self._limit_bytes + self.not_counted_bytes()
        over_bytes, is_exact = self._watch.most_bytes() - limit_bytes, False
        if over_bytes > 0 or exactly:
            over_bytes, is_exact = self._watch.look().used_bytes - limit_bytes, True
        received = self._stats.input_bytes - self._received_then
        if is_exact and self._is_exact and received > _LEARN_BYTES:
            grown = over_bytes - self._over_bytes + self._freed_bytes
            self._growth += 0.3 * (min(max(grown / received, 0.0), _GROWTH_MAX) - self._growth)
        self._over_bytes, self._is_exact = over_bytes, is_exact
        self._freed_bytes = 0
        self._received_then = self._stats.input_bytes
        self._changes_then = self._changes.total
        self._looked_s = now_s
        if over_bytes > 0 and self._exceeded_since_s is None:
            self._exceeded_since_s = now_s
        elif over_bytes <= 0 and self._exceeded_since_s is not None:
            self.exceeded_s += now_s - self._exceeded_since_s
            self._exceeded_since_s = None

    def _is_due(self, now_s: float) -> bool:
        wait_s = LOOK_S if self._expected_over() > 0 else QUIET_LOOK_S
        return now_s - self._looked_s >= max(wait_s, self._watch.cost_s / SHARE)

    def turn(self) -> None:
        """Called before each turn while there is a limit, and between turns while work remains."""
        now_s = time.monotonic()
        if self._is_due(now_s):
            self._look(now_s)
        if self._expected_over() > 0 and not self._is_exact:
            self._look(now_s, exactly=True)  # pages outlive their keys: going by pages would evict everything
        if self._expected_over() > 0:
            self._relieve()
        else:
            self._settle(full=False)
        self._received_last = self._stats.input_bytes
        self._commands_last = self._stats.commands_processed

    def is_full(self) -> bool:
        """Whether commands that may need memory (Flag.DENYOOM) are to be refused now."""
        if StateFlag.OUT_OF_MEMORY not in self._server_state:
            return False
        if self._changes.total != self._changes_then:
            self._look(time.monotonic())
        self.turn()
        return StateFlag.OUT_OF_MEMORY in self._server_state

    def is_over_limit(self) -> bool:
        """Measures now, and returns whether memory use is above the limit."""
        if not self._limit_bytes:
            return False
        self._look(time.monotonic())
        self._is_exact = False  # the caller may free memory, so the next turn measures again before it evicts
        if self._over_bytes > 0:  # the import that asks now fails
            self._spared_until_s = time.monotonic() + _AFTER_IMPORT_S
        return self._over_bytes > 0

    def _settle(self, *, full: bool) -> None:
        self._server_state.set(StateFlag.OUT_OF_MEMORY, full)

    # Evicting

    def _relieve(self) -> None:
        if not self.is_allowed():
            self._settle(full=False)
            return
        if not self._disposal.is_idle:
            if self._disposal.work(TURN_S):  # this may be enough
                self._settle(full=False)
                self._go_on_soon()
                return
            self._look(time.monotonic(), exactly=True)
            if self._over_bytes <= 0:
                self._settle(full=False)
                return
        if self._has_imported_keys():
            self._spared_until_s = time.monotonic() + _AFTER_IMPORT_S
            if self._over_bytes > 0:
                self._fail_imports()
        if time.monotonic() < self._spared_until_s:
            self._is_exact = False  # so the next turn measures again before it evicts
            self._settle(full=False)
            return
        if not self._evicts or not self._evict():
            if not self._is_exact or self._over_bytes - self._freed_bytes <= 0:
                self._look(time.monotonic())  # never refuse a command on an estimate
            self._settle(full=self._over_bytes > 0)
            return
        self._settle(full=False)
        if self._expected_over() > 0:
            self._go_on_soon()

    def _evict(self) -> bool:
        """Evicts within its time budget; False if more is needed but nothing is left to evict."""
        over_bytes = self._expected_over()
        received = max(0, self._stats.input_bytes - self._received_last)
        commands = max(1, self._stats.commands_processed - self._commands_last)
        owed_bytes = min(over_bytes, 1.25 * self._growth * received)
        samples = self._config[directives.MAXMEMORY_SAMPLES]
        begin_s = time.thread_time()
        patient = self._slice_s == float("inf")
        end_s = begin_s + (self._slice_s if patient else min(self._slice_s * commands, TURN_S))
        growth_end_s = max(end_s, begin_s + GROWTH_S)
        freed_bytes = 0
        is_more = True
        while is_more and freed_bytes < over_bytes:
            wanted_bytes = int(over_bytes - freed_bytes) + 1
            count, freed = self._victims.evict(samples, self._accesses.now_ms, wanted_bytes, _BATCH_KEYS)
            is_more = count > 0
            self._stats.evicted_keys += count
            freed_bytes += freed
            self._apply_removed()
            if time.thread_time() > (growth_end_s if freed_bytes < owed_bytes else end_s):
                break
        self._freed_bytes += freed_bytes
        return is_more

    def _go_on_soon(self) -> None:
        if not self._goes_on:
            self._goes_on = True
            self._later(GO_ON_MS, self._go_on)

    def _go_on(self) -> None:
        self._goes_on = False
        if self._limit_bytes:
            self.turn()

    def tick(self) -> None:
        """Every 100 ms: memory grows without clients too, and shrinks by expiry."""
        if self._limit_bytes:
            self.turn()

    # INFO

    def info_memory(self) -> Sources:
        """Fields of INFO memory."""
        return {"mem_not_counted_for_evict": lambda: self.not_counted_bytes()}

    def info_stats(self) -> Sources:
        """Fields of INFO stats."""
        return {
            "total_eviction_exceeded_time": lambda: round((self.exceeded_s + self._exceeding_s()) * 1000),
            "current_eviction_exceeded_time": lambda: round(self._exceeding_s() * 1000),
        }

    def _exceeding_s(self) -> float:
        """How long memory use has currently been above the limit."""
        return 0.0 if self._exceeded_since_s is None else time.monotonic() - self._exceeded_since_s
