# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""An allocation with several owners, so that a large value exists once.

The buffer that received a long request becomes a *blob*. The string that SET stores is a part of it, and the
queues for replicas and the append-only file refer to the request in it. Replies refer to a long string in the
same way. Nobody changes a blob: a string that is edited while others still own its blob gets a copy first.

A blob counts toward maxmemory only while it is a key's value.
"""

from libc.stdint cimport int64_t
from libc.string cimport memcpy, memmove

from node.base.atomics cimport add_int, add_int64, peek_int64
from node.engine.core.buffer cimport append, clear, exempt_buffer
from node.engine.core.memory cimport allocate, end_exemption, exempt, free, give_block, resized, take_block

cdef int64_t _orphan_bytes  # of the blobs that are not, or no longer, a key's value, except copies


def held_bytes(size_t queued, size_t shared):
    """The memory that queues of `queued` bytes hold, `shared` of them in blobs. A blob counts once, and not at
    all while it is a key's value.
    """
    return queued - shared + min(shared, <size_t> peek_int64(&_orphan_bytes))


cdef inline Blob* _stored(Blob content) noexcept nogil:
    return <Blob*> memcpy(take_block(sizeof(Blob)), &content, sizeof(Blob))


cdef Blob* new_blob(char* start, size_t capacity, bint is_value) noexcept nogil:
    """Takes over the allocation of a value or a copy; the caller is its one owner."""
    if not is_value:
        exempt(start)
    return _stored(Blob(start, capacity, 1, is_value, not is_value))


cdef Blob* exempt_copy(const char* data, size_t size) noexcept nogil:
    """A new blob for a long reply, which must evict nothing while it is unread."""
    cdef void* start = resized(exempt(allocate(1)), size)  # so that no other thread sees it count
    return new_blob(<char*> memcpy(start, data, size), size, False)


cdef void mark_blob(Blob* blob, bint is_value) noexcept nogil:
    """Call when a blob becomes a key's value, or ceases to be one."""
    blob.is_value = is_value
    add_int64(&_orphan_bytes, -<int64_t> blob.capacity if is_value else <int64_t> blob.capacity)
    if is_value:
        end_exemption(blob.start)
    else:
        exempt(blob.start)


cdef void release_blob(Blob* blob) noexcept nogil:
    if not add_int(&blob.owners, -1):
        free(blob.start)
        unwrap_blob(blob)


cdef void unwrap_blob(Blob* blob) noexcept nogil:
    """Frees a blob, but leaves its allocation to its only owner."""
    if not (blob.is_value or blob.is_copy):
        add_int64(&_orphan_bytes, -<int64_t> blob.capacity)
    give_block(<char*> blob, sizeof(Blob))


cdef void expect_bytes(Buffer* buffer, size_t missing) noexcept nogil:
    """Gives a buffer its own mapping at once if it is going to need one. What it outgrew in the heap would stay resident."""
    if buffer.capacity < MAPPED_BYTES <= missing:
        buffer.capacity = buffer.size + MAPPED_BYTES
        buffer.start = <char*> resized(buffer.start, buffer.capacity)


cdef Blob* lend_buffer(Buffer* buffer) noexcept nogil:
    """Makes a buffer's content, which may move, a blob. The buffer must not change until `consume`."""
    buffer.start, buffer.capacity = <char*> resized(buffer.start, buffer.size), buffer.size
    add_int64(&_orphan_bytes, buffer.capacity)
    return _stored(Blob(<char*> exempt(buffer.start), buffer.capacity, 1, False, False))


cdef void consume(Buffer* buffer, size_t size, Blob* lent) noexcept nogil:
    """Removes the first `size` bytes of a buffer. `lent` is the result of `lend_buffer`, or NULL."""
    cdef size_t rest = buffer.size - size
    if lent != NULL and (size or is_shared(lent)):
        buffer[0] = Buffer(NULL, 0, 0)
        if rest:
            exempt_buffer(buffer)
            append(buffer, lent.start + size, rest)
        release_blob(lent)
        return
    if lent != NULL:
        unwrap_blob(lent)
    if not rest:
        clear(buffer)
    elif size:
        memmove(buffer.start, buffer.start + size, rest)
        buffer.size = rest
