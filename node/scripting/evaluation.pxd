"""See evaluation.pyx."""

from libc.stdint cimport int64_t

from node.dispatch.call cimport Call
from node.scripting.runs cimport ScriptCalls


cdef class Evaluation:
    cdef readonly ScriptCalls runs
    cdef readonly object scripts
    cdef public object loaded, exchange, subscribers
    cdef public set confined, debugged, resumed, counts_at_exec
    cdef readonly dict counted, reports
    cdef public int64_t one_at_a_time_ns
    cdef dict _by_text, _by_name, _names

    cdef int eval(self, Call call, bint by_name, bint read_only) except -1
    cdef int fcall(self, Call call, bint read_only) except -1
    cdef int _perform(self, Call call, source, bytes name, flags, int library, interpreter, int key_count, bint read_only) except -1
    cdef _source_of(self, Call call)
    cdef bint _names_publish(self, Call call, source) except -1
    cdef bint _needs_counts(self, Call call, source) except -1
    cdef tuple _named_sections(self, Call call, source)
    cdef bint _needs_info(self, Call call, source) except -1
    cpdef bytes name_of(self, bytes command)
