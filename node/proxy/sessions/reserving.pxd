"""See reserving.pyx."""

from libc.stdint cimport int64_t, uint64_t

from node.base.timetable cimport Timer
from node.proxy.forwarding.link cimport Link
from node.proxy.forwarding.routing cimport EncodedRequests, Routing
from node.proxy.forwarding.splitting cimport Part, Pieces


cdef enum Mode:  # of a reservation
    READ
    WRITE
    KEEP


cdef class Reserving(Pieces):
    # For as long as the session lasts
    cdef Routing _session
    cdef EncodedRequests _requests
    cdef list _links
    cdef Timer _timer  # ends the patience
    cdef uint64_t _ranked_version  # of the routes; 0 if a link has no rank
    cdef int _attempts, _conflicts, _ordered_attempts
    # For one request
    cdef bint _is_transaction, _is_untracked
    cdef public bint asks  # a redirect needs ASKING
    cdef int _missing  # the parts that are ASKED
    # For one attempt
    cdef Mode _mode
    cdef int64_t _patience_ms, _lease_ms
    cdef bint _is_in_order, _has_conflict
    cdef bint _prepares  # the parts are prepared before they run
    cdef bint _is_late  # an owner has taken longer than the patience, so no part keeps its reservation
    cdef Part* _failed  # the first that was refused or lost; or NULL

    cdef int adopt(self, Link link) except -1 with gil
    cdef int _rank_links(self) except -1 with gil
    cdef void add(self, bytes request) noexcept nogil
    cdef int add_prefix(self) noexcept nogil
    cdef int add_opened(self, const Part* part) noexcept nogil
    cdef void add_reserve(self, const Part* part) noexcept nogil
    cdef void ask(self, Part* part, int reply_count) noexcept nogil
    cdef int begin_reserving(self, Mode mode, int64_t patience_ms, bint is_in_order) except -1 nogil
    cdef bint has_reserved(self) except -1 nogil
    cdef void _ask_to_reserve(self, Part* part) noexcept nogil
    cdef bint _has_succeeded(self, const Part* part) noexcept nogil
    cdef void _count_conflict(self) noexcept nogil
    cdef int _release(self, Part* part) except -1 nogil
    cdef int release_all(self) except -1 nogil
