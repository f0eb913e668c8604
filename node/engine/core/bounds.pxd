"""Tells AddressSanitizer where the content of a block ends. In any other build this is no code at all.

Sizes of blocks are rounded up (`block_bytes`), and an overrun into the spare bytes would go unnoticed.
"""

from node.engine.core.memory cimport block_bytes


cdef extern from * nogil:
    """
    #ifdef __SANITIZE_ADDRESS__
    #include <sanitizer/asan_interface.h>
    #define shoal_bound(block, size, room) \\
        (__asan_unpoison_memory_region(block, size), __asan_poison_memory_region((block) + (size), (room) - (size)))
    #else
    #define shoal_bound(block, size, room) ((void) (block), (void) (size))
    #endif
    """
    void _bound "shoal_bound"(const char* block, size_t size, size_t capacity)


cdef inline char* bounded(char* block, size_t size) noexcept nogil:
    """Returns `block`, of which now `size` bytes may be used. Call it when a block's content changes size in place."""
    _bound(block, size, block_bytes(size))
    return block
