"""See eviction.pyx."""

from libc.stdint cimport int64_t, uint16_t, uint32_t, uint64_t

from node.base.parallel cimport CACHE_LINE_BYTES
from node.base.state cimport ServerState
from node.engine.core.buffer cimport Buffer

cdef enum:
    POOL_KEYS = 16
    DRAWS = 64


cdef struct Candidate:
    int64_t rank  # the highest is evicted first
    uint64_t hashed
    uint32_t lru  # when it was sampled
    int db, slot


cdef struct Lottery:  # tickets for the slots of a database, in proportion to their candidates
    uint16_t* tickets
    size_t ticket_count
    bint is_protected  # it has none
    int64_t deals
    int64_t keys  # at the last deal
    int64_t samples_left  # before the next


cdef struct Draws:  # the slots of a database that one evictor samples next
    uint16_t[DRAWS] slots
    int at
    int64_t deals  # the lottery's, when they were drawn
    int64_t samples  # since then


cdef struct Evicted:
    int keys
    Py_ssize_t size


cdef class KeyEvictor:
    cdef list _databases, _others
    cdef ServerState _state
    cdef KeyEvictor _original
    cdef Lottery* _lotteries  # by database; unused if there is an `_original`
    cdef Draws** _draws  # by database; NULL before its first sample
    cdef Py_ssize_t _database_count
    cdef Buffer _sampled  # the indexes of the databases with candidates
    cdef Buffer _emptied  # the evicted candidates that were the last keys of their slots
    cdef readonly int spared
    cdef bint is_stopped  # `wait_for` has failed in the last call
    cdef int _skip_credit
    cdef uint64_t _random
    cdef int _order, _samples
    cdef bint _volatile
    cdef int64_t _now_ms
    cdef int _count
    cdef Candidate[POOL_KEYS] _pool  # the best last
    cdef char[CACHE_LINE_BYTES] _apart  # from the next worker's

    cdef int join(self, KeyEvictor original) except -1
    cdef int evict_keys(self, int samples, int64_t now_ms, Evicted most, Evicted* evicted) except -1 nogil
    cdef bint try_lock(self, int slot) noexcept nogil
    cdef bint wait_for(self, int slot) noexcept nogil
    cdef int apply_removals(self) except -1 nogil
    cdef int unlock_all(self) except -1 nogil
