"""See lock_set.pyx."""

from node.base.clock cimport Clock
from node.base.parallel cimport CACHE_LINE_BYTES, Thread
from node.base.state cimport ServerState
from node.client.client cimport Client
from node.client.modes cimport Transaction
from node.dispatch.call cimport Call
from node.dispatch.effects cimport Effects
from node.engine.core.buffer cimport Buffer
from node.workers.slot_locks cimport Locks

cdef enum:  # results of a claim, beside the reasons for leaving the request to the main thread (`Reason`)
    GRANTED = 0
    STOPPED = -1  # the worker must stop first

cpdef enum Reach:  # of a script
    UNKNOWN  # it is not compiled yet
    DECLARED_KEYS
    ANY_KEYS


cdef class Claims:
    cdef Thread* thread
    cdef Locks* locks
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
    cdef int obstacle(self, Client client) noexcept nogil
    cdef int claim(self, Call call) except -2 nogil
    cdef int _claim_keys(self, Call call, bint is_queued) except -2 nogil
    cdef int end_batch(self) except -1 nogil
    cdef void _begin_batch(self, Call call) noexcept nogil
    cdef int _claim_script(self, Call call) except -2 nogil
    cdef int _claim_transaction(self, Call call) except -2 nogil
    cdef int _lock(self, const int* slots, size_t count) except -2 nogil
    cdef bint _try(self, const int* slots, size_t count) noexcept nogil
    cdef bint try_keys(self, Call call) except -1 nogil
    cdef bint claim_in_script(self, Call call) except -1 nogil
    cdef int release(self) except -1 nogil
    cdef int let_go(self, bint in_unit) except -1 nogil


cdef int add_to_claim(Transaction* transaction, Call call) except -1 nogil
