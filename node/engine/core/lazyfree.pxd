"""Lazy freeing of large objects: see lazyfree.pyx."""

cdef enum:  # why an object is freed
    REPLACED = 0  # overwritten by another value, or now empty
    DELETED  # by DEL
    UNLINKED
    EXPIRED
    EVICTED
    FLUSHED  # with its whole database, at once
    IN_SLICES  # as part of an object that is being freed in slices
    REASONS

# Frees about a thousand elements, resuming at `at` (initially 0); False when the object is fully freed.
ctypedef bint (*Free)(void* thing, size_t* at) noexcept nogil


cdef int because(int reason) noexcept nogil
cdef bint may_wait(int reason) noexcept nogil
cdef void let_go(void* thing, Free free) noexcept nogil
