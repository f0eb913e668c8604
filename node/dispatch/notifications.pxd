"""See notifications.pyx."""

from node.dispatch.channels cimport Channels
from node.engine.core.buffer cimport Buffer
from node.engine.keyspace.changes cimport Changes


cdef class Notifications:
    cdef bint is_on
    cdef bint[128] wanted  # by the letter of the event class
    cdef bint _to_keyspace, _to_keyevent
    cdef object _field_channels  # their NOTIFY_ bits
    cdef Channels channels
    cdef Changes _changes
    cdef Buffer _name

    cdef int publish(self, const char* event, const char* key, size_t size, int db) except -1
    cdef int publish_fields(self, bytes event, bytes key, int db, list fields) except -1
    cdef bytes _channel(self, const char* kind, int db, const char* name, size_t size)
