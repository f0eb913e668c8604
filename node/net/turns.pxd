"""See turns.pyx."""

from cpython.object cimport PyObject
from libc.stdint cimport int64_t, uint32_t

from node.client.client cimport Client
from node.client.held cimport Batch
from node.client.queue cimport Queue
from node.net.connections cimport Connections
from node.net.io_threads cimport Message
from node.net.system cimport epoll_event

cdef enum:
    EVENTS_MAX = 1024


cdef class Holder:
    cdef int hold(self, Batch* batch) except -1 nogil


cdef class Turns(Connections):
    cdef readonly list now_and_then, writers, before_sleep
    cdef public Holder holder
    cdef readonly bint is_pumping
    cdef epoll_event[EVENTS_MAX] _events
    cdef int _event_count, _next_event
    cdef int _trio_fd  # -1 unless it is polled here
    cdef int _load  # average number of ready sockets per turn, in units of 2^-LOAD_BITS
    cdef int64_t _turn_ms, _hooks_ms, _due_ns, _slice_end_ns

    cdef int _run_turns(self, object idleness, set runnable) except -1 nogil
    cdef bint _has_work(self) noexcept nogil
    cdef int _poll(self, int timeout_ms) except -1 nogil
    cdef int _begin_turn(self, int64_t now, bint is_first) except -1 nogil
    cdef bint _serve_events(self) except -1 nogil
    cdef int _serve(self, int fd, uint32_t events) except -1 nogil
    cdef int _serve_source(self, PyObject* source, uint32_t events) except -1 nogil
    cdef int _serve_handed_in(self) except -1 nogil
    cdef int _serve_message(self, Client client, const Message* message) except -1 nogil
    cdef int _contain(self, PyObject* source) except -1 with gil
    cdef int _end_turn(self) except -1 nogil
    cdef int _resume(self, Client client) except -1 nogil
    cdef bint _flush_next(self, Queue* clients) except -1 nogil
    cdef int _flush_pushes(self) except -1 nogil
