"""See blocking.pyx."""

from node.base.timetable cimport Timer
from node.client.blocks cimport Block
from node.client.client cimport Client
from node.client.table cimport ClientTable
from node.dispatch.call cimport Call
from node.dispatch.key_filter cimport KeyFilter
from node.engine.request cimport Request
from node.registry.command cimport Command


cdef class Blocking
cdef class Entry


cdef class Waiter(Block):
    cdef readonly Client client
    cdef readonly list keys  # database index and key
    cdef Command command
    cdef list argv  # as the client sent it
    cdef list retried  # the request to try when a key changes
    cdef int first, last  # its keys, of which a retry names only the changed one; 0: it names all
    cdef bytes takes
    cdef bint claims
    cdef Timer claim_timer
    cdef object at_end  # called when the wait ends, or None
    cdef list _entries
    cdef Blocking _blocking

    cdef list args_for(self, bytes key)


cdef class Queue:
    cdef bytes takes
    cdef Entry first, last
    cdef Queue other  # the next queue of the same key, with another `takes`


cdef class Entry:
    cdef Waiter waiter
    cdef Queue queue
    cdef Entry previous, next


cdef class Blocking:
    cdef readonly dict waited, claimed
    cdef dict ready
    cdef KeyFilter filter
    cdef ClientTable _clients
    cdef Request _scratch

    cdef Waiter wait(self, Call call)
    cdef int _enqueue(self, Waiter waiter, tuple name) except -1
    cdef int _forget(self, Waiter waiter) except -1
    cdef int _drop(self, tuple name, Queue queue) except -1
    cdef int changed(self, int db, bytes key, const char* event) except -1
    cdef int database_replaced(self, int db) except -1
