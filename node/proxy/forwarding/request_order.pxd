"""See request_order.pyx."""

from libc.stdint cimport int64_t

from node.base.timetable cimport Timer
from node.proxy.forwarding.link cimport Link
from node.proxy.forwarding.routing cimport Routing


cdef class RequestOrder(Routing):
    cdef int _run_slot  # of the requests in flight; NO_SLOT if they are a batch
    cdef int _unanswered  # of the links that were asked to reserve
    cdef int _asked_count  # the requests that they were asked for
    cdef int _more_count  # how many more than BATCH_FIRST the next batch may have
    cdef int _unbatched_runs, _backoff_runs  # that leave singly before the next attempt; after the next one that fails
    cdef int64_t _asked_ms, _waited_ms  # the latter: for the previous batch
    cdef int64_t _lease_ends_ns  # at the earliest, if the batch only reads; else 0
    cdef bint _is_late
    cdef list _links  # that have been asked; None before the first batch, like the next
    cdef Timer _timer

    cdef int _send_run(self) except -1 nogil
    cdef bint _wants_batch(self) noexcept nogil
    cdef bint _ask(self) except -1 nogil
    cdef int _add_link(self, Link link) except -1 with gil
    cdef int _send_batch(self) except -1 nogil
    cdef void _release_all(self) noexcept nogil
    cdef int drop_unsent(self) except -1
