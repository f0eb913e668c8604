"""See key_costs.pyx."""

from libc.stdint cimport int64_t, uint64_t


cdef class Heaviest:
    cdef dict _weights  # by key
    cdef int64_t _floor  # upper bound on the weight of any dropped key

    cdef int add(self, bytes key, int64_t weight) except -1


cdef class KeyCosts:
    cdef readonly Heaviest by_time, by_bytes  # None: not requested
    cdef readonly int64_t all_ns, all_bytes, selected_ns, selected_bytes, sampled_ns, sampled_bytes
    cdef readonly int64_t tracked_bytes
    cdef bytes _selected
    cdef int64_t _sample_ratio
    cdef uint64_t _chance

    cdef int add(
        self, const char** argv, const size_t* sizes, const int* key_args, int count, int slot, int64_t elapsed_ns, int64_t size
    ) except -1
    cdef bint _is_sampled(self, int slot, int64_t elapsed_ns, int64_t size) noexcept
    cdef int _add_key(self, bytes key, int64_t elapsed_ns, int64_t size) except -1
