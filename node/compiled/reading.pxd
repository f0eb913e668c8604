"""See reading.pyx."""

from libc.stdint cimport int64_t

from node.compiled.plane cimport Plane

cdef int parse(Plane plane, size_t* position, size_t end) noexcept
cdef int header(const char* data, size_t* position, size_t end, int64_t* number) noexcept
cdef list args_of(Plane plane)
cdef ssize_t receive_once(object connection, char* data) except -2
cdef bint may_end(const char* data, size_t position, size_t end) noexcept
cdef size_t prefetch_requests(Plane plane, size_t position, size_t end) noexcept
