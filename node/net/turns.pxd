"""See turns.pyx."""

from libc.stdint cimport int64_t, uint32_t

from node.client.client cimport Client
from node.net.connections cimport Connections
from node.net.system cimport epoll_event

cdef enum:
    EVENTS_MAX = 1024


cdef class Turns(Connections):
    cdef readonly list now_and_then, writers, before_sleep
    cdef public object hold_replies
    cdef readonly bint is_pumping
    cdef epoll_event[EVENTS_MAX] _events
    cdef int _event_count, _next_event
    cdef int _trio_fd  # -1 unless it is polled here
    cdef int _load  # average number of ready sockets per turn, in units of 2^-LOAD_BITS
    cdef int64_t _turn_ms, _hooks_ms, _due_ns, _slice_end_ns

    cdef bint _has_work(self) noexcept
    cdef int _poll(self, int timeout_ms) except -1
    cdef int _begin_turn(self, int64_t now, bint is_first) except -1
    cdef bint _serve_events(self) except -1
    cdef int _serve(self, int fd, uint32_t events) except -1
    cdef int _serve_handed_in(self) except -1
    cdef int _end_turn(self) except -1
    cdef int _resume(self, Client client) except -1
    cdef int _flush_safely(self, Client client) except -1
    cdef int _flush_pushes(self) except -1
