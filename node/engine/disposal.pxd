"""Letting go of large things: see disposal.pyx."""

cdef enum:  # why something goes
    REPLACED = 0  # another value comes in its place, or it has become empty
    DELETED  # by DEL
    UNLINKED
    EXPIRED
    EVICTED
    FLUSHED  # with all others of its database, at once
    IN_SLICES  # as a part of something that is freed in slices
    REASONS

# Frees some thousand elements, further from `at` on, which begins with 0; False when nothing is left of the thing.
ctypedef bint (*Free)(void* thing, size_t* at) noexcept nogil


cdef int because(int reason) noexcept nogil
cdef bint may_wait(int reason) noexcept nogil
cdef void let_go(void* thing, Free free) noexcept nogil
