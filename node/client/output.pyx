# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""A queue of bytes that wait for a socket. It holds no memory while it is empty, and never moves its content."""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.string cimport memcpy

from node.engine.core.memory cimport allocate, free

cdef enum:
    CHUNK_BYTES_MIN = 200


cdef void append_output(Output* output, const char* data, size_t size) noexcept nogil:
    cdef Chunk* chunk = output.last
    cdef size_t portion
    output.size += size
    while size:
        if chunk == NULL or chunk.end == chunk.capacity:
            portion = min(max(output.size, <size_t> CHUNK_BYTES_MIN), <size_t> CHUNK_BYTES_MAX)
            chunk = <Chunk*> allocate(sizeof(Chunk) + portion)
            chunk.next, chunk.start, chunk.end, chunk.capacity = NULL, 0, 0, portion
            if output.last == NULL:
                output.first = chunk
            else:
                output.last.next = chunk
            output.last = chunk
        portion = min(size, chunk.capacity - chunk.end)
        memcpy(<char*> chunk.data + chunk.end, data, portion)
        chunk.end += portion
        data += portion
        size -= portion


cdef int view_output(const Output* output, size_t offset, iovec* parts, int most) noexcept nogil:
    """Fills `parts` with the first chunks from `offset` on; returns how many."""
    cdef Chunk* chunk = output.first
    cdef int count = 0
    while chunk != NULL and count < most:
        if offset < chunk.end - chunk.start:
            parts[count] = iovec(<char*> chunk.data + chunk.start + offset, chunk.end - chunk.start - offset)
            count += 1
        offset -= min(offset, chunk.end - chunk.start)
        chunk = chunk.next
    return count


cdef void move_output(Output* source, Output* target, size_t size) noexcept nogil:
    """Removes the first `size` bytes, and appends them to `target` unless that is NULL."""
    cdef Chunk* chunk
    cdef size_t portion
    source.size -= size
    source.consumed += size
    while size:
        chunk = source.first
        portion = min(size, chunk.end - chunk.start)
        if target != NULL:
            append_output(target, <char*> chunk.data + chunk.start, portion)
        chunk.start += portion
        size -= portion
        if chunk.start == chunk.end:
            source.first = chunk.next
            free(chunk)
    if source.first == NULL:
        source.last = NULL


cdef void copy_output(const Output* source, Output* target) noexcept nogil:
    cdef const Chunk* chunk = source.first
    while chunk != NULL:
        append_output(target, <const char*> chunk.data + chunk.start, chunk.end - chunk.start)
        chunk = chunk.next


cdef bytes output_as_bytes(const Output* output):
    cdef bytes whole = PyBytes_FromStringAndSize(NULL, output.size)
    cdef const Chunk* chunk = output.first
    cdef char* at = whole
    while chunk != NULL:
        memcpy(at, <const char*> chunk.data + chunk.start, chunk.end - chunk.start)
        at, chunk = at + (chunk.end - chunk.start), chunk.next
    return whole


cdef size_t count_chunks(const Output* output) noexcept nogil:
    cdef const Chunk* chunk = output.first
    cdef size_t count = 0
    while chunk != NULL:
        chunk = chunk.next
        count += 1
    return count
