"""See owners.pyx."""

from libc.stdint cimport uint16_t, uint64_t

from node.engine.keyspace.slots cimport SLOTS


cdef struct Conflicts:  # see node.proxy.sessions.reserving
    int in_a_row, ordered_left


cdef class Owners:
    cdef uint16_t[SLOTS] numbers
    cdef list _addresses  # by number
    cdef dict _ids
    cdef uint64_t _known_version  # of those three
    cdef public uint64_t version  # of the routes
    cdef public Py_ssize_t forwarded_count
    cdef Conflicts conflicts  # of new clients

    cpdef owner(self, int slot)
    cpdef dict node_ids(self)
    cdef int _update(self) except -1
