"""A growable byte buffer."""

from libc.string cimport memcpy

from node.engine.core.memory cimport exempt, free, resized

cdef enum:
    KEPT_BYTES = 1 << 18


cdef struct Buffer:  # all zeros: empty
    char* start
    size_t size  # bytes that are in use
    size_t capacity


cdef inline char* reserve(Buffer* buffer, size_t more) noexcept nogil:
    """Reserves `more` bytes at the end and returns their address. The existing content may move."""
    cdef size_t capacity = buffer.size + more
    if capacity >= buffer.capacity:  # never returns NULL, which memcpy may not be given even for 0 bytes
        capacity += (capacity >> 1) + 64
        buffer.start = <char*> resized(buffer.start, capacity)
        buffer.capacity = capacity
    return buffer.start + buffer.size


cdef inline void append(Buffer* buffer, const void* data, size_t size) noexcept nogil:
    memcpy(reserve(buffer, size), data, size)
    buffer.size += size


cdef inline void exempt_buffer(Buffer* buffer) noexcept nogil:
    """Leaves the buffer out of maxmemory, until its memory is freed."""
    if buffer.start == NULL:
        reserve(buffer, 0)
    exempt(buffer.start)


cdef inline void clear(Buffer* buffer) noexcept nogil:
    """Empties the buffer, and frees its memory if the capacity is large."""
    buffer.size = 0
    if buffer.capacity > KEPT_BYTES:
        close(buffer)


cdef inline void close(Buffer* buffer) noexcept nogil:
    free(buffer.start)
    buffer.start, buffer.size, buffer.capacity = NULL, 0, 0
