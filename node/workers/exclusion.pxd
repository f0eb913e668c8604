"""See exclusion.pyx."""

from libc.stdint cimport int64_t

from node.base.atomics cimport peek_int
from node.base.parallel cimport CACHE_LINE_BYTES, THREADS_MAX

cpdef enum ExclusiveReason:  # why a thread runs alone
    BACKGROUND = 1  # timers, expiry, the cluster bus, closing a connection that services know
    COMMAND  # it is written in Python, or touches keys that it does not name
    EVICTION
    REPLICATION  # a replica applies its primary's stream
    SLOW_REPLICA
    SCRIPT  # it is compiled, calls such a command, or runs for long
    MODE  # loading, a pause, MONITOR, a migration, import mode, a module that watches changes
    SNAPSHOT  # a write begins to wait for one, or runs after that wait

cdef enum:
    REASONS = 9

cdef enum:  # what a thread does
    IDLE  # it waits for sockets, or for the thread that runs alone
    RUNNING
    PAUSED  # it waits in the middle of a request


cdef struct ThreadStatus:
    int activity
    int stops  # how many threads want it to stop
    char[CACHE_LINE_BYTES] _apart


cdef ThreadStatus[THREADS_MAX] statuses
cdef bint is_brief  # the thread that runs alone has interrupted requests

cdef bint resume_work(int worker) noexcept nogil
cdef void set_activity(int thread, int activity) noexcept nogil
cdef void stop_for_main(int worker) noexcept nogil
cdef void end_work() noexcept nogil

cdef void begin_exclusive(ExclusiveReason reason, bint briefly) noexcept nogil
cdef void end_exclusive() noexcept nogil
cdef void yield_to_pause() noexcept nogil
cdef int64_t charge_to(ExclusiveReason reason) noexcept nogil


cdef inline bint must_stop(int worker) noexcept nogil:
    return peek_int(&statuses[worker].stops) != 0
