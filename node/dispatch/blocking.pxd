"""See blocking.pyx."""

from cpython.object cimport PyObject

from node.base.timetable cimport Timer
from node.client.blocks cimport Block
from node.client.queue cimport Queue
from node.client.table cimport ClientTable
from node.client.topics cimport Interests, Topic, Topics
from node.dispatch.call cimport Call
from node.engine.core.buffer cimport Buffer
from node.engine.request cimport Change, Request


cdef class Waiter(Block):
    cdef PyObject* client
    cdef PyObject* command
    cdef Interests keys
    cdef Buffer requests  # as the client sent it, and then the one to try when a key changes, if that differs
    cdef size_t retried_at  # the offset of the one to try
    cdef int first, last  # its keys, of which a retry names only the changed one; 0: it names all
    cdef bint claims
    cdef Timer claim_timer
    cdef object at_end  # called when the wait ends, or None

    cdef void load_sent(self, Call call) noexcept nogil
    cdef void load_retry(self, Call call, const Topic* key) noexcept nogil
    cdef void _end_rest(self) noexcept with gil


cdef class Blocking:
    cdef Topics keys
    cdef Queue left  # ready keys that the workers have left to the main thread
    cdef ClientTable _clients
    cdef Request _scratch
    cdef Buffer _takes

    cdef int wait(self, Call call, Queue* ready) except -1 nogil
    cdef int _enqueue(self, Call call, Waiter waiter, Queue* ready) except -1 nogil
    cdef void changed(self, const Change* change, Queue* ready) noexcept nogil
    cdef void database_replaced(self, int db, Queue* ready) noexcept nogil
    cdef Py_ssize_t _count_keys(self, const char* takes) noexcept


cdef void make_ready(Topic* key, Queue* ready) noexcept nogil
cdef Topic* next_ready(Queue* ready) noexcept nogil
