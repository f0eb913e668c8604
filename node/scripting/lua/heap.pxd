"""The allocator of a Lua state: the C library's, with a limit.

A script's tables and strings are garbage when it ends, and Lua frees hundreds at a time. Small blocks are
cached by size, which Lua passes in, for later scripts. That makes a short script a tenth faster.
"""

from libc.stdlib cimport free, realloc
from libc.string cimport memcpy

from node.engine.core.memory cimport free as free_counted

cdef enum:
    SMALL_BYTES = 320
    SPARE_BYTES_MAX = 1 << 20


cdef struct Heap:  # from the engine's `allocate`; freed with the last block of its state
    size_t used_bytes
    size_t limit_bytes  # 0: no limit
    size_t spare_bytes
    void* spare[SMALL_BYTES + 1]  # free lists by size; each block starts with the address of the next


cdef inline void* reallocate(void* owner, void* block, size_t size, size_t new_size) noexcept nogil:
    """The allocation function for lua_setallocf."""
    cdef Heap* heap = <Heap*> owner
    cdef void* spare
    if not new_size:
        if block != NULL:
            _release(heap, block, size)
        return NULL
    if new_size > size and heap.limit_bytes and new_size - size > heap.limit_bytes - min(heap.used_bytes, heap.limit_bytes):
        return NULL
    if new_size <= SMALL_BYTES and heap.spare[new_size] != NULL:
        spare = heap.spare[new_size]
        heap.spare[new_size] = (<void**> spare)[0]
        heap.spare_bytes -= new_size
        heap.used_bytes += new_size
        if block != NULL:
            memcpy(spare, block, min(size, new_size))
            _release(heap, block, size)
        return spare
    block = realloc(block, new_size)
    if block != NULL:
        heap.used_bytes += new_size - size
    return block


cdef inline void _release(Heap* heap, void* block, size_t size) noexcept nogil:
    heap.used_bytes -= size
    if not heap.used_bytes:
        free(block)
        free_spare(heap)
        free_counted(heap)
    elif sizeof(void*) <= size <= SMALL_BYTES:
        if heap.spare_bytes >= SPARE_BYTES_MAX:  # mostly of sizes that nobody asks for any more
            free_spare(heap)
        (<void**> block)[0] = heap.spare[size]
        heap.spare[size] = block
        heap.spare_bytes += size
    else:
        free(block)


cdef inline void free_spare(Heap* heap) noexcept nogil:
    cdef void* block
    cdef int size
    for size in range(SMALL_BYTES + 1):
        while heap.spare[size] != NULL:
            block = heap.spare[size]
            heap.spare[size] = (<void**> block)[0]
            free(block)
    heap.spare_bytes = 0
