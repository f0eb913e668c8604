"""See stream.pyx."""

from libc.stdint cimport int64_t

from node.client.output cimport Output
from node.dispatch.propagation cimport Sink
from node.engine.core.spliced cimport Spliced
from node.replication.backlog cimport Backlog


cdef class Stream(Sink):
    cdef public bytes replid, replid2
    cdef public int64_t data_offset, second_offset
    cdef public bint is_torn, is_for_older, is_produced
    cdef public Backlog backlog
    cdef readonly list on_new_id
    cdef Output unsent

    cdef bint _take_for_older(self, int db, const Spliced* commands) except -1 with gil
