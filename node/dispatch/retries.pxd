"""See retries.pyx."""

from libc.stdint cimport int64_t

from node.base.clock cimport Clock
from node.base.parallel cimport CACHE_LINE_BYTES
from node.base.timetable cimport Timetable
from node.client.client cimport Client
from node.client.table cimport ClientTable
from node.client.topics cimport Topic
from node.dispatch.blocking cimport Waiter
from node.dispatch.call cimport Call
from node.dispatch.call_stack cimport CallStack
from node.dispatch.checks cimport Checks
from node.dispatch.effects cimport Effects
from node.dispatch.lock_set cimport LockSet


cdef class Retries:
    cdef CallStack _stack
    cdef ClientTable _clients
    cdef Clock _clock
    cdef Timetable _timers
    cdef Checks _checks
    cdef Effects _effects
    cdef LockSet _lock_set
    cdef bint _serves_waiters
    cdef char[CACHE_LINE_BYTES] _apart  # from the next worker's

    cdef int serve_waiters(self) except -1 nogil
    cdef int serve_left_waiters(self) except -1 nogil
    cdef int _leave_to_main(self, Client client, const Topic* key) except -1 nogil
    cdef int _serve_key(self, const Topic* key) except -1 nogil
    cdef bint _retry(self, Waiter waiter, const Topic* key) except -1 nogil
    cdef int _try_again(self, Call call, Waiter waiter, const Topic* key) except -1 nogil
    cdef bint _is_still_permitted(self, Call call) except -1 nogil
    cdef int _retry_failed(self, Call call, Waiter waiter) except -1 with gil
    cdef int _claim_later(self, Waiter waiter, int64_t delay_ms) except -1 with gil
