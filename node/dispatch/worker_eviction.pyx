# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Evicts keys in a worker thread, while the other workers go on.

A worker whose request finds memory full unlocks its slots, evicts a batch of keys, and begins the request again.
`node.memory.eviction` decides whether it may, and how much. It locks the slots that it samples or evicts from, and
logs the removals before it unlocks them, as for any other change.
"""

cimport cython

from node.base.atomics cimport peek_int64, poke_size
from node.base.parallel cimport add_count, assert_node_locked, ensure_node_lock
from node.client.queue cimport has_items
from node.dispatch.lock_set cimport GRANTED, STOPPED
from node.dispatch.memory_limit cimport set_eviction_due
from node.engine.core.memory cimport counted_bytes
from node.engine.keyspace.eviction cimport Evicted
from node.workers.exclusion cimport EVICTION, must_stop
from node.workers.slot_locks cimport lock_slots, try_slot

cdef enum:
    STEP_KEYS = 16  # their slots are unlocked together
    MARGIN_STEPS = 8  # after so many, it is enough to be within the limit
    STEPS_MAX = 512  # the main thread evicts the rest, in slices


@cython.final
cdef class WorkerEviction(KeyEvictor):
    """One worker's evictor. `eviction` is a `node.dispatch.deps.MemoryLimit`."""

    def __init__(self, eviction, Clock clock, Counters stats, LockSet lock_set, Effects effects, Retries retries):
        self.join(eviction.evictor)
        self._eviction, self._clock, self._stats = eviction, clock, stats
        self._lock_set, self._effects, self._retries = lock_set, effects, retries

    cdef int make_room(self, Py_ssize_t incoming_bytes) except -2 nogil:
        """Evicts a batch, with the results of `LockSet.acquire`. The worker must hold the node's lock, and no slot."""
        cdef Py_ssize_t limit_bytes, margin_bytes, wanted_bytes, over_bytes
        cdef Evicted evicted
        cdef int samples, step
        assert_node_locked()
        with gil:
            quota = self._eviction.worker_quota()
            if quota is None:
                return EVICTION
            limit_bytes, margin_bytes, samples = quota
        poke_size(<size_t*> &self._state.memory_alarm_bytes, limit_bytes)
        limit_bytes -= incoming_bytes
        wanted_bytes = counted_bytes() - limit_bytes + margin_bytes
        if wanted_bytes <= margin_bytes:
            return GRANTED
        self._lock_set.flush_and_unlock(False)
        for step in range(1, STEPS_MAX + 1):
            self.evict_keys(samples, peek_int64(&self._clock.now_ms), Evicted(STEP_KEYS, wanted_bytes), &evicted)
            add_count(&self._stats.evicted_keys, evicted.keys)
            if self.is_stopped or must_stop(self._lock_set.thread.number):
                return STOPPED
            over_bytes = counted_bytes() - limit_bytes  # others may evict too
            wanted_bytes = min(wanted_bytes - evicted.size, over_bytes + margin_bytes)
            if wanted_bytes <= 0 or (over_bytes <= 0 and step >= MARGIN_STEPS):
                set_eviction_due(self._state, over_bytes > 0)
                return GRANTED
            if not evicted.keys:
                break
        return EVICTION

    cdef bint try_lock(self, int slot) noexcept nogil:
        return try_slot(self._lock_set.locks, slot)

    cdef bint wait_for(self, int slot) noexcept nogil:
        return lock_slots(self._lock_set.locks, &slot, 1)

    cdef int apply_removals(self) except -1 nogil:
        return self._effects.apply(None, None)

    cdef int unlock_all(self) except -1 nogil:
        if has_items(&self._effects.ready):
            ensure_node_lock()
            self._retries.serve_waiters()
        self._lock_set.release()
        return self._lock_set.flush_and_unlock(False)
