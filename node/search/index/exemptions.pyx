# cython: language_level=3
"""The part of all indexes' memory that is exempt from maxmemory."""

from libc.stdint cimport int64_t

from node.base.atomics cimport add_int64, peek_int64
from node.engine.core.memory cimport count_exempt

cdef int64_t _total_bytes = 0


cdef void count_index_exempt(Py_ssize_t change_bytes) noexcept nogil:
    count_exempt(change_bytes)
    add_int64(&_total_bytes, change_bytes)


def exempt_index_bytes():
    return peek_int64(&_total_bytes)
