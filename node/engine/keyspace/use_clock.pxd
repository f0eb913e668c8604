"""LRU and LFU data of keys: see use_clock.pyx."""

from libc.stdint cimport int64_t, uint32_t, uint64_t


cpdef enum:  # what is tracked: access times for LRU, frequencies for LFU
    NOTHING = 0
    TIMES = 1
    FREQUENCIES = 2


cdef class UseClock:
    cdef readonly int observed
    cdef public bint counts_only_writes  # LRM: a key is used when it is modified
    cdef public bint ignores_reads  # only modules set it
    cdef uint32_t _number
    cdef int64_t _since_ms
    cdef int64_t _log_factor
    cdef int64_t _decay_minutes
    cdef uint64_t _chance

    cpdef void observe(self, int observed, int64_t now_ms) noexcept nogil
    cpdef uint32_t made(self, int64_t now_ms, int64_t idle_s=*, int64_t frequency=*) noexcept nogil
    cpdef uint32_t used(self, uint32_t lru, int64_t now_ms, bint creates, bint touches) noexcept nogil
    cpdef int64_t idle_ms(self, uint32_t lru, int64_t now_ms) noexcept nogil
    cpdef int64_t frequency(self, uint32_t lru, int64_t now_ms) noexcept nogil
    cpdef int64_t rank(self, uint32_t lru, int64_t now_ms) noexcept nogil
    cdef bint _grows(self, int64_t counter) noexcept nogil
