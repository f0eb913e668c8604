# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""A queue of bytes that wait for a socket. It holds no memory while it is empty, and never moves its content."""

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


cdef int gather_output(const Output* output, iovec* parts, int most) noexcept nogil:
    """Fills `parts` with the first chunks; returns how many."""
    cdef Chunk* chunk = output.first
    cdef int count = 0
    while chunk != NULL and count < most:
        parts[count].iov_base, parts[count].iov_len = <char*> chunk.data + chunk.start, chunk.end - chunk.start
        chunk = chunk.next
        count += 1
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


cdef size_t count_chunks(const Output* output) noexcept nogil:
    cdef const Chunk* chunk = output.first
    cdef size_t count = 0
    while chunk != NULL:
        chunk = chunk.next
        count += 1
    return count
