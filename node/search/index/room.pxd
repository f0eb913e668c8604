"""The check before work whose memory grows with one value. It fails a query, or the indexing of a key."""

cdef enum:
    UNCHECKED_BYTES = 1 << 20


cdef int check_room(size_t size) except -1


cdef inline int need_room(size_t size) except -1:
    return check_room(size) if size > UNCHECKED_BYTES else 0
