"""See table.pyx."""

from node.base.clock cimport Clock
from node.base.timetable cimport Timetable
from node.client.blocks cimport Block
from node.client.client cimport Client


cdef class ClientTable:
    cdef readonly Clock clock
    cdef readonly dict by_id, blocked
    cdef readonly object next_ids
    cdef readonly list on_removed
    cdef Timetable _timers
    cdef object _report, _count_error

    cpdef add(self, Client client)
    cpdef remove(self, Client client)
    cpdef block(self, Client client, Block block)
    cpdef unblock(self, Client client, bytes reply)
    cpdef end_block(self, Client client)
