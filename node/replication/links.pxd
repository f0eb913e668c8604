"""See links.pyx."""

from libc.stdint cimport int64_t

from node.client.client cimport Client
from node.client.output cimport OutputCursor
from node.client.table cimport ClientTable
from node.client.topics cimport Topic


cdef class Link:
    cdef readonly Client client
    cdef public bint is_online, is_observer, starts_on_ack, has_loaded
    cdef public int64_t ack_offset, synced_offset, ack_ms
    cdef public bint counts, is_awaited  # in the commit rule
    cdef public int64_t proven_offset  # acknowledged since its sync, in this history; -1: nothing
    cdef bint has_cursor
    cdef OutputCursor cursor  # in the shared buffer: see sender.pyx
    cdef readonly bint may_spill


cdef class Links:
    cdef readonly list all
    cdef bint wants_ack, wants_synced_ack
    cdef Topic waits
    cdef readonly list on_ack
    cdef readonly int64_t ack_count

    cdef Py_ssize_t having(self, int64_t offset) noexcept nogil
    cdef int64_t confirmed_by(self, Py_ssize_t awaited, Py_ssize_t needed) noexcept nogil
    cdef int block(self, ClientTable clients, Client client, int64_t offset, int64_t count, int64_t until_ms) except -1 nogil
    cdef void end_waits(self) noexcept nogil
