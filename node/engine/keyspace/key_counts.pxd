"""See key_counts.pyx."""

from libc.stdint cimport int64_t

from node.base.parallel cimport is_parallel


cdef void count_keys_later(int64_t* counter, int64_t change) noexcept nogil
cdef void publish_key_counts() noexcept nogil
cdef int64_t published_count(const int64_t* counter) noexcept nogil


cdef inline void count_keys(int64_t* counter, int64_t change) noexcept nogil:
    if is_parallel:
        count_keys_later(counter, change)
    else:
        counter[0] += change
