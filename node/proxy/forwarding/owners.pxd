"""See owners.pyx."""

from libc.stdint cimport int64_t, uint16_t, uint64_t

from node.engine.keyspace.slots cimport SLOTS


cdef class Owners:
    cdef uint16_t[SLOTS] numbers
    cdef list _addresses  # by number
    cdef dict _ids
    cdef uint64_t _known_version  # of those three
    cdef public uint64_t version  # of the routes
    cdef public Py_ssize_t forwarded_count
    cdef int64_t ordered_until_ns  # for new clients: see node.proxy.sessions.reserving

    cpdef owner(self, int slot)
    cpdef dict node_ids(self)
    cdef int _update(self) except -1
