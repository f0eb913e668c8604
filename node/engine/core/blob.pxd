"""See blob.pyx."""

from node.base.atomics cimport acquire_int, add_int
from node.engine.core.buffer cimport Buffer

cdef enum:
    SHARED_BYTES_MIN = 16384  # fewer bytes are copied

cpdef enum:
    MAPPED_BYTES = 8 << 20  # from this size on, the C library gives an allocation a mapping of its own


cdef struct Blob:
    char* start  # from `allocate`
    size_t capacity
    int owners
    bint is_value  # one of the owners is a string
    bint is_copy  # of a reply or a forwarded request, and never a value


cdef inline Blob* shared_blob(Blob* blob) noexcept nogil:
    add_int(&blob.owners, 1)
    return blob


cdef inline bint is_shared(const Blob* blob) noexcept nogil:
    """For an owner. Another thread may give up its share at any time, as when it has sent a reply."""
    return acquire_int(&blob.owners) > 1


cdef inline bint is_in_blob(const Blob* blob, const char* data) noexcept nogil:
    """`blob` may be NULL."""
    return blob != NULL and <size_t> data - <size_t> blob.start < blob.capacity


cdef Blob* new_blob(char* start, size_t capacity, bint is_value) noexcept nogil
cdef Blob* exempt_copy(const char* data, size_t size) noexcept nogil
cdef void mark_blob(Blob* blob, bint is_value) noexcept nogil
cdef void release_blob(Blob* blob) noexcept nogil
cdef void unwrap_blob(Blob* blob) noexcept nogil
cdef void expect_bytes(Buffer* buffer, size_t missing) noexcept nogil
cdef Blob* lend_buffer(Buffer* buffer) noexcept nogil
cdef void consume(Buffer* buffer, size_t size, Blob* lent) noexcept nogil
