"""Clients blocked on keys: see waiting.pyx."""

from libc.stdint cimport int64_t

from node.client.blocks cimport Block
from node.compiled.plane cimport Native, Plane
from node.base.timetable cimport Timer, Timetable
from node.engine.command cimport Whole


cdef class Attempt:
    cdef Whole handler
    cdef list args
    cdef int first, last  # range of the keys; a retry names only the changed key; 0: it names all
    cdef bint is_counted  # the argument before the keys is their count
    cdef bytes takes
    cdef int64_t due_ms

    cdef bytes run(self, Queues queues, object call, bytes key)


cdef class Waiter(Block):
    cdef object at_end  # called when the wait ends
    cdef readonly object session
    cdef readonly list argv, keys
    cdef bytes takes, null
    cdef object attempt
    cdef Timer due_timer
    cdef bint claims
    cdef bint is_plain  # the session is not `peculiar`, and its socket is still being read
    cdef list places
    cdef Queues queues


cdef class Queue:
    cdef bytes takes
    cdef Place first, last
    cdef Queue other  # the next queue of the same key, with another `takes`


cdef class Place:
    cdef Waiter waiter
    cdef Queue queue
    cdef Place before, behind


cdef class Queues:
    cdef readonly dict waited, claimed
    cdef dict ready
    cdef Plane plane
    cdef Timetable _timers
    cdef object _clock, _clients, _pushes, _changes, _apply, _refusal, _on_served, _has, _watcher
    cdef dict _blocked
    cdef list _watchers
    cdef bint _serving
    cdef bytes _served  # the key whose waiters are being served
    cdef bint _is_gone  # the last waiter served has emptied the key

    cdef int serve_now(self) except -1
    cdef Waiter _wait(self, call, list argv, list keys, attempt, deadline_ms, bytes null, bytes takes, bint claims)
    cdef int _begin(self, Waiter waiter) except -1
    cdef int _forget(self, Waiter waiter) except -1
    cdef int _serve_queue(self, Queue queue, bytes key) except -1
    cdef bint _serve_one(self, Waiter waiter, bytes key) except -1
    cdef bint _apply_here(self, Waiter waiter, call, bytes key) except -1
    cdef int _answer(self, Waiter waiter, bytes reply) except -1
    cdef int _arm(self, Waiter waiter) except -1
    cdef int _drop(self, tuple name, Queue queue) except -1


cdef class Waiting:
    cdef Queues queues
    cdef readonly object func
    cdef Whole handler
    cdef Native native
    cdef bytes takes
    cdef bint moves
    cdef bint reads_streams

    cdef Waiter _wait(self, call, list argv, found, int first, int last)


cdef bint begin_wait(Plane plane, object connection, object session, Native native) except -1
