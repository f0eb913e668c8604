"""Active defragmentation: returns to the system the memory that removed keys leave between the others.

Each round of the cron compares the resident memory with the memory in use. If too much is wasted, a *cycle*
starts. It walks over all data and moves what lies in sparse pages (`node.engine.keyspace.defrag`), then
returns the free pages of the C library's heap (`heap_trim`). It runs in slices of `active-defrag-cycle-us`,
with pauses that keep it to its share of the CPU. That share grows with the waste, as in Redis.

Some waste cannot be recovered. After a cycle that gained nothing, the next waits until there is clearly more.

Source: redis.conf of Redis 8.8 and valkey.conf of Valkey 9.1, "Active defragmentation".
"""

import time

from node.base.state import StateFlag
from node.config import table as directives
from node.context import NodeContext
from node.engine.core.memory import slack_bytes
from node.engine.keyspace.defrag import DefragCycle
from node.memory.heap_trim import HeapTrim
from node.observe.info import If, Of, Sources, total
from node.observe.memory import MemoryWatch

_PAUSED_IN = (StateFlag.LOADING, StateFlag.ASYNC_LOADING, StateFlag.BUSY)
_HINDERED_PAUSE_MS = 100
_WALK_SHARE = 0.25  # of the waste must lie between the data, or a cycle does not walk over them
_GAIN_SHARE = 0.03  # of the waste; a cycle that recovers less has gained nothing
_RETRY_GROWTH = 1.25
_RETRY_S = 60.0
_STEADY_BYTES = 64 * 1024
_STEADY_S = 5.0
_TRIM_PERIOD_S = 1.0  # large requests reuse the heap's free pages, and would pay for fresh ones
_CATCH_UP_S = 0.02  # pauses are shortened to make up for slices that were up to this late


class Defrag:
    """Decides when active defragmentation runs, and for how long."""

    def __init__(self, context: NodeContext, *, watch: MemoryWatch) -> None:
        self._config = context.config
        self._stats = context.stats
        self._server_state = context.server_state
        self._databases = context.databases
        self._watch = watch
        self._timers = context.timers
        self.cpu_percent = 0  # of the current cycle; 0: there is none
        self._walk: DefragCycle | None = None
        self._trim: HeapTrim | None = None
        self._started_s = self._next_slice_s = self._next_trim_s = 0.0
        self._wasted_bytes = 0  # at the start of the cycle
        self._gained_bytes = 0  # by its slices; commands change the waste too
        self._stuck_bytes = 0  # the waste before a cycle that gained nothing
        self._retry_s = 0.0
        self._measured = (0, 0.0, 0)  # the bytes in use, until when the measurement holds, and the waste
        self._is_forced = False
        self._is_purging = False  # cycles run at full effort until one gains nothing
        context.config.on_change(directives.ACTIVEDEFRAG, self._follow_switch)

    def info_stats(self) -> Sources:
        """Fields of INFO stats."""
        stats, current_ms = self._stats, If(Of(self, "cpu_percent"), self._current_ms, 0)
        return {
            "active_defrag_hits": Of(stats, "defrag_hits"),
            "active_defrag_misses": Of(stats, "defrag_misses"),
            "active_defrag_key_hits": Of(stats, "defrag_key_hits"),
            "active_defrag_key_misses": Of(stats, "defrag_key_misses"),
            "total_active_defrag_time": total(Of(stats, "defrag_cycles_ms"), current_ms),
            "current_active_defrag_time": current_ms,
        }

    def _current_ms(self) -> int:
        return int((time.monotonic() - self._started_s) * 1000) if self.cpu_percent else 0

    # When a cycle runs

    def tick(self) -> None:
        """Starts a cycle if one is due, or raises the effort of the current one."""
        if not self._config[directives.ACTIVEDEFRAG]:
            return
        wasted_bytes = self._recent_waste()
        percent = self._effort_for(wasted_bytes)
        self._stuck_bytes = min(self._stuck_bytes, wasted_bytes)
        if self.cpu_percent:
            self.cpu_percent = max(self.cpu_percent, percent)
        elif percent and not self._is_hindered() and self._is_promising(wasted_bytes):
            self._start(percent)

    def purge(self) -> None:
        """MEMORY PURGE: starts defragmenting, whatever the thresholds and `activedefrag` say."""
        self._is_purging = True
        self._hurry()

    def force(self, *, is_on: bool) -> None:
        """For tests: moves everything all the time."""
        self._is_forced = is_on
        if is_on:
            self._hurry()

    def _hurry(self) -> None:
        percent = self._config[directives.ACTIVE_DEFRAG_CYCLE_MAX]
        if self.cpu_percent:
            self.cpu_percent = percent
        else:
            self._start(percent)

    def _follow_switch(self, is_on: bool) -> None:
        self._stuck_bytes = 0
        if not is_on and self._walk is not None:
            self._walk.skip_rest()
            self._is_purging = False

    def _waste(self) -> int:
        """Measures fragmentation.

        Buffers that are allocated but not yet touched lower the first figure; the second is exact.
        """
        return max(self._watch.wasted_bytes(), slack_bytes())

    def _recent_waste(self) -> int:
        """Returns the bytes lost to fragmentation.

        While little is wasted and the use is steady, the system is asked only now and then.
        """
        used_bytes, now_s = self._watch.used_bytes(), time.monotonic()
        used_then, until_s, wasted_bytes = self._measured
        is_small = wasted_bytes < self._config[directives.ACTIVE_DEFRAG_IGNORE_BYTES]
        if is_small and now_s < until_s and abs(used_bytes - used_then) < _STEADY_BYTES:
            return max(wasted_bytes, slack_bytes())
        wasted_bytes = self._waste()
        self._measured = used_bytes, now_s + _STEADY_S, wasted_bytes
        return wasted_bytes

    def _effort_for(self, wasted_bytes: int) -> int:
        """The share of the CPU in per cent; 0 below the thresholds."""
        config = self._config
        lower = config[directives.ACTIVE_DEFRAG_THRESHOLD_LOWER]
        upper = config[directives.ACTIVE_DEFRAG_THRESHOLD_UPPER]
        least, most = config[directives.ACTIVE_DEFRAG_CYCLE_MIN], config[directives.ACTIVE_DEFRAG_CYCLE_MAX]
        percent = 100 * wasted_bytes / max(1, self._watch.used_bytes())
        if percent < lower or wasted_bytes < config[directives.ACTIVE_DEFRAG_IGNORE_BYTES]:
            return 0
        if percent >= upper:
            return most
        return min(most, round(least + (most - least) * (percent - lower) / (upper - lower)))

    def _is_promising(self, wasted_bytes: int) -> bool:
        now_s = time.monotonic()
        if wasted_bytes <= self._stuck_bytes * _RETRY_GROWTH and now_s < self._retry_s:
            return False
        return slack_bytes() >= wasted_bytes * _WALK_SHARE or now_s >= self._next_trim_s

    def _is_hindered(self) -> bool:
        return any(flag in self._server_state for flag in _PAUSED_IN)

    # A cycle

    def _start(self, percent: int) -> None:
        self.cpu_percent, self._started_s, self._wasted_bytes = percent, time.monotonic(), self._waste()
        self._gained_bytes, self._next_slice_s = 0, self._started_s
        if self._is_forced or slack_bytes() >= self._wasted_bytes * _WALK_SHARE:
            self._walk = DefragCycle(self._databases, self._is_forced)
        self._timers.after(1, self._slice)

    def _slice(self) -> None:
        if self._is_hindered():
            self._timers.after(_HINDERED_PAUSE_MS, self._slice)
            return
        start_s, start_cpu_s = time.monotonic(), time.thread_time()
        slice_us = self._config[directives.ACTIVE_DEFRAG_CYCLE_US]
        if self._walk is not None:
            self._walk_on(self._walk, slice_us)
        elif self._is_forced or not self._trim_on(slice_us):
            self._end()
            return
        period_s = (time.thread_time() - start_cpu_s) * 100 / self.cpu_percent
        self._next_slice_s = max(self._next_slice_s, start_s - _CATCH_UP_S) + period_s
        pause_ms = 0 if self._is_forced else int((self._next_slice_s - time.monotonic()) * 1000)
        self._timers.after(max(1, pause_ms), self._slice)

    def _walk_on(self, walk: DefragCycle, slice_us: int) -> None:
        stats, before_bytes = self._stats, slack_bytes()
        if not walk.run(slice_us):
            self._walk = None
        self._gained_bytes += before_bytes - slack_bytes()
        stats.defrag_hits += walk.hits
        stats.defrag_misses += walk.misses
        stats.defrag_key_hits += walk.key_hits
        stats.defrag_key_misses += walk.key_misses

    def _trim_on(self, slice_us: int) -> bool:
        """Trims the heap for one slice. Returns whether work is left."""
        if self._trim is None:
            if time.monotonic() < self._next_trim_s:
                return False
            self._trim, self._next_trim_s = HeapTrim(), time.monotonic() + _TRIM_PERIOD_S
        before_bytes = self._watch.wasted_bytes()
        goes_on = self._trim.run(slice_us)
        self._gained_bytes += before_bytes - self._watch.wasted_bytes()
        return goes_on

    def _end(self) -> None:
        self._stats.defrag_cycles_ms += self._current_ms()
        self.cpu_percent, self._trim = 0, None
        has_gained = self._gained_bytes > self._wasted_bytes * _GAIN_SHARE
        self._stuck_bytes = 0 if has_gained else self._wasted_bytes
        self._retry_s = time.monotonic() + _RETRY_S
        self._is_purging &= has_gained
        if self._is_purging or self._is_forced:
            self._hurry()
