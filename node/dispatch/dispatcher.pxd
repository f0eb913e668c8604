"""See dispatcher.pyx."""

from node.base.clock cimport Clock
from node.base.counters cimport Counters
from node.base.timetable cimport Timetable
from node.client.client cimport Client
from node.client.table cimport ClientTable
from node.dispatch.blocking cimport Blocking, Queue, Waiter
from node.dispatch.call cimport Call
from node.dispatch.checks cimport Checks
from node.dispatch.effects cimport Effects
from node.dispatch.observers cimport Observers
from node.dispatch.propagation cimport PropagationLog
from node.registry.command cimport Command, CommandIndex


cdef class Dispatcher:
    cdef readonly object table
    cdef public object containment
    cdef Checks checks
    cdef Effects effects
    cdef Observers observers
    cdef PropagationLog log
    cdef ClientTable clients
    cdef Blocking _blocking
    cdef Clock _clock
    cdef Counters stats
    cdef Timetable _timers
    cdef CommandIndex commands, declared_commands
    cdef list calls  # one for each level of nesting
    cdef int depth
    cdef bint has_run_python  # in this turn: services may have work for its end
    cdef bint _serves_waiters

    cdef size_t serve(self, Client client, const char* data, size_t size) except? 0
    cdef size_t _intercept_many(self, Call call, const char* data, size_t size) except? 0
    cdef Call enter(self, Client client)
    cdef int leave(self, Call call) except -1
    cdef int process(self, Call call) except -1
    cdef Command lookup(self, Call call)
    cdef int _admit(self, Call call) except -1
    cdef bint _intercept(self, Call call) except -1
    cdef int _reject(self, Call call) except -1
    cdef int _queue(self, Call call) except -1
    cdef int run(self, Call call) except -1
    cdef int _invoke(self, Call call) except -1
    cdef int _run_python(self, Call call) except -1
    cdef int write_error(self, Call call) except -1
    cdef int commit(self, Call call) except -1
    cdef bint enter_unit(self, Client client) noexcept
    cdef int leave_unit(self, Client client, bint was_in_unit) except -1
    cpdef discard(self, Client client)
    cdef int _wait(self, Call call, size_t start) except -1
    cdef int serve_waiters(self) except -1
    cdef int _serve_queue(self, Queue queue, bytes key) except -1
    cdef bint _retry(self, Waiter waiter, bytes key) except -1
    cdef bytes _try_again(self, Call call, Waiter waiter, bytes key)
