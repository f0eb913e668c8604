"""See table.pyx."""

from node.base.clock cimport Clock
from node.base.counters cimport Counters
from node.base.timetable cimport Timetable
from node.client.blocks cimport Block
from node.client.client cimport Client
from node.client.guard cimport ReplyGuard


cdef class ClientTable:
    cdef readonly Clock clock
    cdef readonly ReplyGuard guard
    cdef readonly dict by_id
    cdef readonly Py_ssize_t blocked_count, deadline_count
    cdef readonly Py_ssize_t link_count  # of the clients that have an `origin_id`
    cdef readonly object next_ids
    cdef readonly list on_removed  # get each client that `has_state`
    cdef readonly list on_proxied_removed  # get each that `is_proxied`
    cdef Timetable _timers
    cdef Counters _stats
    cdef object _report

    cpdef add(self, Client client)
    cpdef remove(self, Client client)
    cpdef block(self, Client client, Block block)
    cdef int start_block(self, Client client, Block block) except -1 nogil
    cdef void finish_block(self, Client client, const char* reply, size_t size) noexcept nogil
    cdef void stop_block(self, Client client) noexcept nogil
    cdef void _cancel(self, Client client) noexcept with gil
