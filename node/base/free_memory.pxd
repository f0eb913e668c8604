"""How much memory is available here: see free_memory.pyx."""

cpdef bint can_allocate(size_t size_bytes) noexcept nogil
