"""What a blocked client waits for: see blocks.pyx."""

from libc.stdint cimport int64_t


cdef class Block:
    cdef readonly bytes kind
    cdef readonly object deadline_ms
    cdef readonly bint retry, may_time_out
    cdef public object timer
    cdef object _timed_out, _cancel
