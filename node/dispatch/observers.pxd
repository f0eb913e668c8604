"""See observers.pyx."""

from cpython.object cimport PyObject
from libc.stdint cimport int64_t, uint64_t

from node.base.clock cimport now_ns
from node.base.counters cimport Counters
from node.dispatch.call cimport Call
from node.engine.core.buffer cimport Buffer
from node.observe.key_costs cimport KeyCosts


cdef class Observers:
    cdef Counters _stats
    cdef object _timing, _call_costs, _slot_counters
    cdef list monitors
    cdef bint by_run
    cdef int64_t _slow_ns
    cdef size_t large_request_bytes, large_reply_bytes
    cdef KeyCosts _costs  # None unless HOTKEYS is tracking
    cdef uint64_t* _operations  # by slot, like the next three; NULL unless counted
    cdef uint64_t* _cpu_us
    cdef uint64_t* _bytes_in
    cdef uint64_t* _bytes_out
    cdef object _totals  # keeps these alive
    cdef Buffer _line

    cdef void end(self, Call call, int64_t start_ns, size_t reply_bytes) noexcept nogil
    cdef void end_run(self, Call call) noexcept nogil
    cdef void report_large(self, Call call, size_t reply_bytes) noexcept with gil
    cdef void _report_slow(self, Call call, int64_t elapsed_ns) noexcept with gil
    cdef void _count_keys(self, Call call, int64_t elapsed_ns, size_t reply_bytes) noexcept with gil
    cdef void _count_slot(self, Call call, int64_t elapsed_ns, size_t reply_bytes) noexcept nogil
    cdef void feed_monitors(self, Call call) noexcept nogil

    cdef inline int64_t begin(self, Call call) noexcept nogil:
        """Returns the time at which the call starts; 0 if it is timed as part of a run."""
        if <PyObject*> call.command == call.repeated and call.argc <= call.command.short_args and self.by_run:
            if not call.repeats:
                call.repeats_since_ns = now_ns()
            call.repeats += 1
            return 0
        if call.repeats:
            self.end_run(call)
        call.repeated = <PyObject*> call.command
        return now_ns()
