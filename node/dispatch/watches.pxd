"""See watches.pyx."""

from node.base.clock cimport Clock
from node.client.client cimport Client
from node.client.topics cimport Interest, Topic, Topics
from node.engine.request cimport Change


cdef class Watches:
    cdef Topics keys
    cdef Clock _clock
    cdef list _databases

    cdef void watch(self, Client client, const char* key, size_t size) noexcept nogil
    cdef bint is_touched(self, Client client) noexcept nogil
    cdef void changed(self, const Change* change) noexcept nogil
    cdef void database_replaced(self, int db) noexcept nogil
    cdef int _state_of(self, const Topic* key) noexcept nogil


cdef int watched_slot(const Interest* watch) noexcept nogil
