# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""A queue of bytes that wait for a socket. It holds no memory while it is empty, and never moves its content.

Long runs of bytes that are in a blob (`node.engine.core.blob`) are not copied. All queues are exempt from maxmemory.
"""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.string cimport memcpy

from node.engine.core.blob cimport SHARED_BYTES_MIN, release_blob, shared_blob
from node.engine.core.memory cimport allocate_exempt, free_exempt

cdef enum:
    CHUNK_BYTES_MIN = 200


cdef inline void _link(Output* output, Chunk* chunk, Chunk content) noexcept nogil:
    chunk[0] = content
    (&output.first if output.last == NULL else &output.last.next)[0] = chunk
    output.last = chunk


cdef void append_output(Output* output, const char* data, size_t size) noexcept nogil:
    cdef Chunk* chunk = output.last
    cdef size_t portion
    output.size += size
    while size:
        if chunk == NULL or chunk.end == chunk.capacity:
            portion = min(max(output.size - output.shared_bytes, <size_t> CHUNK_BYTES_MIN), <size_t> CHUNK_BYTES_MAX)
            if output.shared_bytes:  # the next blob may leave the rest of this chunk unused
                portion = min(portion, size + (<size_t> CHUNK_BYTES_MIN if chunk.blob != NULL else 2 * chunk.capacity))
            chunk = <Chunk*> allocate_exempt(sizeof(Chunk) + portion)
            _link(output, chunk, Chunk(NULL, 0, 0, portion, <char*> (chunk + 1), NULL))
        portion = min(size, chunk.capacity - chunk.end)
        memcpy(chunk.data + chunk.end, data, portion)
        chunk.end += portion
        data += portion
        size -= portion


cdef void share_output(Output* output, const char* data, size_t size, Blob* blob) noexcept nogil:
    """Like `append_output`, for bytes in `blob`; NULL: in none."""
    if blob == NULL or size < SHARED_BYTES_MIN:
        append_output(output, data, size)
        return
    _link(output, <Chunk*> allocate_exempt(sizeof(Chunk)), Chunk(NULL, 0, size, size, <char*> data, shared_blob(blob)))
    output.size += size
    output.shared_bytes += size


cdef int view_output(const Output* output, size_t offset, iovec* parts, int most) noexcept nogil:
    """Fills `parts` with the first chunks from `offset` on; returns how many."""
    cdef Chunk* chunk = output.first
    cdef int count = 0
    while chunk != NULL and count < most:
        if offset < chunk.end - chunk.start:
            parts[count] = iovec(chunk.data + chunk.start + offset, chunk.end - chunk.start - offset)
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
            share_output(target, chunk.data + chunk.start, portion, chunk.blob)
        source.shared_bytes -= 0 if chunk.blob == NULL else portion
        chunk.start += portion
        size -= portion
        if chunk.start == chunk.end:
            source.first = chunk.next
            if chunk.blob != NULL:
                release_blob(chunk.blob)
            free_exempt(chunk)
    if source.first == NULL:
        source.last = NULL


cdef void prepend_output(Output* output, const char* data, size_t size) noexcept nogil:
    """Puts consumed bytes back. The cursors must then forget their chunks."""
    cdef Output front = Output(NULL, NULL, 0, 0, 0)
    if not size:
        return
    append_output(&front, data, size)
    front.last.next, output.first = output.first, front.first
    if output.last == NULL:
        output.last = front.last
    output.size += size
    output.consumed -= size


cdef size_t copy_output(const Output* source, OutputCursor* cursor, Output* target, size_t most) noexcept nogil:
    """Appends the bytes at a cursor to `target`, advances the cursor, and returns by how much.

    Stops after `most` copied bytes; those in blobs do not count. The cursor must not be before `consumed`.
    """
    cdef uint64_t start = cursor.position, end = source.consumed + source.size
    cdef size_t portion
    if start == end or not most:
        return 0
    if cursor.chunk == NULL or start == source.consumed:
        cursor.chunk, cursor.at = source.first, source.first.start + (start - source.consumed)
    while most and cursor.position < end:
        while cursor.at >= cursor.chunk.end:
            cursor.at = cursor.at - cursor.chunk.end + cursor.chunk.next.start
            cursor.chunk = cursor.chunk.next
        portion = cursor.chunk.end - cursor.at
        if cursor.chunk.blob == NULL:
            portion = min(portion, most)
            most -= portion
        share_output(target, cursor.chunk.data + cursor.at, portion, cursor.chunk.blob)
        cursor.at += portion
        cursor.position += portion
    return cursor.position - start


cdef bytes output_as_bytes(const Output* output):
    cdef bytes whole = PyBytes_FromStringAndSize(NULL, output.size)
    cdef const Chunk* chunk = output.first
    cdef char* at = whole
    while chunk != NULL:
        memcpy(at, chunk.data + chunk.start, chunk.end - chunk.start)
        at, chunk = at + (chunk.end - chunk.start), chunk.next
    return whole


cdef size_t count_chunks(const Output* output) noexcept nogil:
    cdef const Chunk* chunk = output.first
    cdef size_t count = 0
    while chunk != NULL:
        chunk = chunk.next
        count += 1
    return count
