"""What compiled commands see of a request and of the database: see request.pyx."""

from node.engine.keyspace.slots cimport Slots
from node.engine.request cimport Request as Whole

cdef enum:
    ARGS_MAX = 1024
    PASS = -1  # returned by a handler that did nothing and leaves the request to Python


cdef class Request(Whole):
    cdef int[ARGS_MAX] key_slots  # by argument index; set for keys only
    cdef Slots slots  # the database's tables
    cdef int first_key  # index of the first argument passed to `position_key`
    # Set by `Plane`, for all requests or for each
    cdef char* _input  # the requests being served
    cdef list _sinks, _watchers
    cdef bint _tells_bytes  # all sinks accept encoded commands, and there are no watchers
    cdef bint _by_slot
    cdef const unsigned char* _served
    cdef size_t _start  # offset of the current request

    cdef object arg(self, int arg)
    cdef bint position_key(self, int arg) noexcept
    cdef bint has_followers(self) noexcept
    cdef bint is_watched(self) noexcept
