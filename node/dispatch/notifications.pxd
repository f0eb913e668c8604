"""See notifications.pyx."""

from node.dispatch.channels cimport Channels
from node.engine.core.buffer cimport Buffer
from node.engine.keyspace.changes cimport Changes
from node.engine.request cimport Change, Part


cdef class Notifications:
    cdef bint is_on
    cdef bint[128] wanted  # by the letter of the event class
    cdef bint _to_keyspace, _to_keyevent, _to_subkeyspace, _to_subkeyevent, _to_items, _to_both
    cdef Channels channels
    cdef Changes _changes
    cdef Buffer _name, _text

    cdef void publish(self, const Change* change, const Part* fields, int field_count) noexcept nogil
    cdef void _publish_fields(self, const Change* change, const Part* fields, int count) noexcept nogil
    cdef void _begin(self, const char* kind, int db, const char* name, size_t size) noexcept nogil
    cdef void _deliver(self, const char* text, size_t size) noexcept nogil
    cdef void _deliver_fields(self, const Part* fields, int count) noexcept nogil
