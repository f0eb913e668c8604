"""See watches.pyx."""

from node.base.clock cimport Clock
from node.client.client cimport Client
from node.client.modes cimport Watch
from node.dispatch.key_filter cimport KeyFilter


cdef class Watches:
    cdef readonly dict watched
    cdef KeyFilter filter
    cdef Clock _clock
    cdef list _databases

    cdef int watch(self, Client client, bytes key) except -1
    cpdef unwatch(self, Client client)
    cdef bint is_touched(self, Client client) except -1
    cdef int changed(self, int db, bytes key, const char* event) except -1
    cdef int _touch(self, Watch watch) except -1
    cdef int _forget_keys(self, Watch watch) except -1
    cdef object _exists(self, tuple name)
