# cython: language_level=3, boundscheck=False, wraparound=False
"""Turns of the reactor in which Python has nothing to do.

Most turns serve only a few sockets, and in Python the overhead of a turn exceeds the time of its commands. So
after a turn of `node.net.reactor`, further turns run here as long as they produce nothing but replies. As
soon as there is more to do (a command ran in Python, a change must be propagated), the reactor settles it.

Waiting for the next request in trio would also take longer than serving it. So when idle, this module waits
for the clients' sockets and trio's together. Trio runs when one of its tasks has work, which is checked
whenever no client is ready, and at the end of each time slice.

Python's routine work around a turn (`begin`, and the settling that follows) runs 80 milliseconds after the
last time, and in each turn that starts with a callback pending in `before_turn`. It also runs shortly before
trio's next deadline, which `begin` may postpone by doing the work itself.
"""

cimport cython
from libc.stdint cimport int64_t

from node.base.clock cimport now_ns, time_of_day, timespec
from node.net.epoll cimport epoll_event, epoll_wait
from node.compiled.plane cimport Plane
from node.compiled.sending cimport flush
from node.compiled.sockets cimport Sockets, serve_source


cdef extern from "<poll.h>" nogil:
    """
    #ifndef _GNU_SOURCE
    int ppoll(struct pollfd*, nfds_t, const struct timespec*, const void*);
    #endif
    """
    struct pollfd:
        int fd
        short events
        short revents
    int ppoll(pollfd* polled, unsigned long count, const timespec* timeout, const void* signals)
    short POLLIN

cdef enum:
    EVENTS_MAX = 1024
    BEGIN_MS = 80  # below any workable node timeout: a primary that was stopped for that long must notice
    AHEAD_MS = 24


cdef timespec AT_ONCE


cdef int64_t _ns(double seconds) noexcept:
    return <int64_t> (min(seconds, 1e9) * 1e9)


cdef int64_t _now_ms() noexcept nogil:
    cdef timespec now = time_of_day()
    return <int64_t> now.tv_sec * 1000 + now.tv_nsec // 1000000


@cython.auto_pickle(False)
cdef class Turns:
    cdef Plane _plane
    cdef dict _sources
    cdef object _begin, _serve_other, _clock
    cdef list _before_turn
    cdef int _epoll, _others
    cdef int _ready  # sockets in the last turn
    cdef int64_t _slice_ns, _end_ns, _due_ns, _began_ms, _told_ms
    cdef int64_t _since_ns  # the start of the turn
    cdef epoll_event[EVENTS_MAX] _events

    def __init__(
        self, Sockets sockets not None, int epoll, dict sources, clock, list before_turn not None, begin, serve_other, double slice_s
    ):
        """`epoll` and `sources` are the reactor's. Before a turn, `clock` is updated or `begin` is called."""
        self._plane, self._epoll, self._sources = sockets.plane, epoll, sources
        self._clock, self._before_turn = clock, before_turn
        self._begin, self._serve_other = begin, serve_other
        self._slice_ns = _ns(slice_s)

    def begin_slice(self, double end_s):
        """Starts a time slice after trio has run."""
        self._end_ns = _ns(end_s)

    def run(self, int others, double idle_s) -> list | None:
        """Runs turns. Returns None when trio must run; otherwise the caller must settle the last turn, and
        the returned events are left for the next.

        Trio is idle for `idle_s`, unless its descriptor `others` becomes readable first.
        """
        cdef Plane plane = self._plane
        cdef int at
        cdef int64_t now_ms
        cdef list late = [], ready
        self._since_ns = now_ns()
        self._others, self._due_ns = others, self._since_ns + _ns(idle_s)
        if not self._may_go_on(self._since_ns):
            return None
        plane.begin_turn()
        while True:
            # After a turn with one socket, another is seldom ready at once: polling would waste a syscall.
            if self._ready == 1 and self._others >= 0 and self._due_ns > self._since_ns and not self._wait():
                return None
            self._ready = epoll_wait(self._epoll, self._events, EVENTS_MAX, 0)
            if self._ready <= 0:
                if not self._wait():
                    return None
                continue
            now_ms = _now_ms()
            plane.is_unsettled = False
            if now_ms != self._told_ms:
                self._told_ms = now_ms
                if self._before_turn or self._is_due(now_ms - self._began_ms):
                    self._began_ms = now_ms
                    plane.is_unsettled = True  # `begin` may change data or notify clients
                    self._begin()
                else:
                    self._clock.update()
                plane.begin_turn()
            for at in range(self._ready):
                fd = self._events[at].data.fd
                if serve_source(plane, self._sources, fd, self._events[at].events, self._serve_other):
                    late.append((fd, self._events[at].events))
                if now_ns() > self._end_ns:
                    late += [(self._events[left].data.fd, self._events[left].events) for left in range(at + 1, self._ready)]
                    return late
            if plane.is_unsettled or late:
                return late
            ready = plane.with_output[:]
            plane.with_output.clear()
            flush(plane, ready)
            if plane.is_unsettled:
                return late
            if not self._may_go_on(self._end_turn()):
                return None

    def settled(self):
        """Ends the last turn, once the reactor has settled it."""
        self._end_turn()

    cdef bint _is_due(self, int64_t since_ms) noexcept:
        """Whether `begin` is due, `since_ms` after its last call."""
        if not 0 <= since_ms < BEGIN_MS:
            return True
        return since_ms >= AHEAD_MS and 0 < self._due_ns - self._since_ns < AHEAD_MS * 1000000

    cdef int64_t _end_turn(self) noexcept:
        """Counts the turn; returns the current time, at which the next turn starts."""
        cdef int64_t now = now_ns()
        self._plane._stats.turn_ended(now - self._since_ns)
        self._since_ns = now
        return now

    cdef bint _may_go_on(self, int64_t now) except -1:
        """Whether the slice has time left, or trio is idle so that a new slice starts."""
        cdef pollfd polled
        if now <= self._end_ns:
            return True
        polled.fd, polled.events = self._others, POLLIN
        if self._others < 0 or now >= self._due_ns or ppoll(&polled, 1, &AT_ONCE, NULL) != 0:
            return False
        self._end_ns = now_ns() + self._slice_ns
        return True

    cdef bint _wait(self) except -1:
        """Waits until a client's socket is ready and starts a new slice; False if trio has work."""
        cdef int64_t left_ns = self._due_ns - now_ns()
        cdef timespec timeout
        cdef pollfd[2] polled
        if self._others < 0 or left_ns <= 0:
            return False
        timeout.tv_sec, timeout.tv_nsec = left_ns // 1000000000, left_ns % 1000000000
        polled[0].fd, polled[1].fd = self._epoll, self._others
        polled[0].events = polled[1].events = POLLIN
        with nogil:
            count = ppoll(polled, 2, &timeout, NULL)
        if count <= 0 or polled[1].revents:
            return False
        self._since_ns = now_ns()
        self._end_ns = self._since_ns + self._slice_ns
        return True
