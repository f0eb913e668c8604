"""See stream.pyx."""

from libc.stdint cimport int64_t

from node.replication.backlog cimport Backlog


cdef class Stream:
    cdef public bytes replid, replid2
    cdef public int64_t offset, data_offset, second_offset
    cdef public bint is_torn, is_for_older, is_produced
    cdef public Backlog backlog
    cdef int _selected  # the database of the last command; -1: the next one is preceded by SELECT
    cdef list _pending

    cpdef relay(self, bytes data)
    cpdef bytes take(self)
