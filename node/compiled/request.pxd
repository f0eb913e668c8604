"""What compiled commands see of a request and of the database: see request.pyx."""

from node.compiled.slots cimport Slots
from node.engine.request cimport Request as Whole

cdef enum:
    WORDS_MAX = 1024
    PASS = -1  # a handler's answer when the request is Python's to run; nothing has been done


cdef class Request(Whole):
    cdef int[WORDS_MAX] key_slots  # of the words that are keys
    cdef Slots slots  # of the database
    cdef int first_key  # the word of the first that `place_key` was given
    # What `Plane` decides for all requests, or for each
    cdef char* _input  # where the requests at hand are
    cdef list _sinks, _watchers
    cdef bint _tells_bytes  # all who are told now take them so, and nobody watches
    cdef bint _by_slot
    cdef const unsigned char* _served
    cdef size_t _start  # of the request at hand

    cdef object word(self, int word)
    cdef bint place_key(self, int word) noexcept
    cdef bint has_followers(self) noexcept
    cdef bint is_watched(self) noexcept
