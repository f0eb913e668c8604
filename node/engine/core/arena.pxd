"""Memory for data that is too large for the pages of small blocks: see arena.pyx."""

cdef enum:
    ARENA_BYTES_MAX = 32768  # of one allocation


cdef void* arena_allocate(size_t size) noexcept nogil
cdef void arena_free(void* memory) noexcept nogil
cdef bint is_in_arena(const void* memory) noexcept nogil
cdef size_t chunk_bytes(const void* memory) noexcept nogil
cdef size_t arena_used_bytes() noexcept nogil
cdef size_t arena_held_bytes() noexcept nogil

cdef void plan_draining(bint drains_all) noexcept nogil
cdef bint is_draining(const void* memory) noexcept nogil
cdef bint reopen_segment() noexcept nogil
