"""See lock_set.pyx."""

from node.base.clock cimport Clock
from node.base.parallel cimport CACHE_LINE_BYTES, Thread
from node.base.state cimport ServerState
from node.client.client cimport Client
from node.client.modes cimport Transaction
from node.dispatch.call cimport Call
from node.dispatch.effects cimport Effects
from node.engine.core.buffer cimport Buffer
from node.workers.slot_locks cimport SlotLocks

cdef enum:  # results of `acquire`, beside the reasons for leaving the request to the main thread (`ExclusiveReason`)
    GRANTED = 0
    STOPPED = -1  # the worker must stop first

cpdef enum ScriptReach:  # of a script
    UNKNOWN  # it is not compiled yet
    DECLARED_KEYS
    ANY_KEYS


cdef class LockSet:
    cdef Thread* thread
    cdef SlotLocks* locks
    cdef ServerState _state
    cdef Clock _clock
    cdef Effects _effects
    cdef list _monitors
    cdef object _script_reach
    cdef bint _is_clustered
    cdef Buffer _wanted
    cdef bint _has_batch
    cdef char[CACHE_LINE_BYTES] _apart  # from the next worker's

    cdef void use_in_this_thread(self) noexcept nogil
    cdef int exclusive_reason(self, Client client) noexcept nogil
    cdef int acquire(self, Call call) except -2 nogil
    cdef int _acquire_for_keys(self, Call call, bint is_queued) except -2 nogil
    cdef int end_batch(self) except -1 nogil
    cdef void _begin_batch(self, Call call) noexcept nogil
    cdef int _acquire_for_script(self, Call call) except -2 nogil
    cdef int _acquire_for_transaction(self, Call call) except -2 nogil
    cdef int _lock(self, const int* slots, size_t count) except -2 nogil
    cdef bint _try(self, const int* slots, size_t count) noexcept nogil
    cdef bint try_keys(self, Call call) except -1 nogil
    cdef bint acquire_in_script(self, Call call) except -1 nogil
    cdef int publish(self) except -1 nogil
    cdef int release(self) except -1 nogil
    cdef int flush_and_unlock(self, bint in_unit) except -1 nogil


cdef int record_queued_slots(Transaction* transaction, Call call) except -1 nogil
