"""Allocation of records and of all other engine memory: see memory.pyx."""

cdef extern from *:
    """
    /* Without the empty assembly, gcc drops the calls of a function that only prefetches: it has no effect. */
    #define shoal_prefetch(position) do { __builtin_prefetch(position); __asm__ volatile(""); } while (0)
    """
    void prefetch "shoal_prefetch"(const void* position) noexcept nogil


cdef enum:
    STEP_BYTES = 8
    FINE_STEP_BYTES = 4  # for blocks from STEP_BYTES to FINE_BYTES_MAX
    FINE_BYTES_MAX = 64
    PAGE_BYTES = 16384
    BLOCK_BYTES_MAX = 512  # larger blocks come from the arena


cdef struct Progress:  # where the defragmentation of one structure resumes; initially zeros
    # These are indices, and the structure may change between two steps: check them against its bounds.
    size_t bucket, position
    size_t chunk
    size_t part, item


cdef struct Moves:  # allocations that defragmentation has looked at
    size_t hits  # moved
    size_t misses  # left in place


cdef Moves moves


cdef inline size_t block_bytes(size_t size) noexcept nogil:
    """The memory that a block of this size takes."""
    if STEP_BYTES < size <= FINE_BYTES_MAX:
        return (size + FINE_STEP_BYTES - 1) & ~<size_t> (FINE_STEP_BYTES - 1)
    if size > BLOCK_BYTES_MAX:
        return (size + 15) & ~<size_t> 15
    return (size + STEP_BYTES - 1) & ~<size_t> (STEP_BYTES - 1)


cdef inline void prefetch_block(const char* block) noexcept nogil:
    """Prefetches a block that is about to be freed, and its page's header."""
    prefetch(block)
    prefetch(<const void*> (<size_t> block & ~<size_t> (PAGE_BYTES - 1)))


cdef char* take_block(size_t size) noexcept nogil
cdef void give_block(char* block, size_t size) noexcept nogil
cdef void return_cached_blocks(int worker) noexcept nogil
cdef void give_pages(char* start, size_t size) noexcept nogil
cdef bint is_exhausted() noexcept nogil
cdef void* allocate(size_t size) noexcept nogil
cdef void* allocate_movable(size_t size) noexcept nogil
cdef void* resized(void* memory, size_t size) noexcept nogil
cdef void* try_resize(void* memory, size_t size) noexcept nogil
cdef void free(void* memory) noexcept nogil
cdef size_t allocated_bytes(void* memory) noexcept nogil
cpdef Py_ssize_t counted_bytes() noexcept nogil
cdef void count_heap(Py_ssize_t change_bytes) noexcept nogil

cdef void* exempt(void* memory) noexcept nogil
cdef void end_exemption(void* memory) noexcept nogil
cdef bint is_exempt(const void* memory) noexcept nogil
cdef void count_exempt(Py_ssize_t change_bytes) noexcept nogil
cpdef Py_ssize_t exempt_bytes() noexcept nogil
cdef void* allocate_exempt(size_t size) noexcept nogil
cdef void free_exempt(void* memory) noexcept nogil
cdef void begin_read() noexcept nogil
cdef void end_read() noexcept nogil

cdef void begin_moving(bint moves_all) noexcept nogil
cdef bint should_move(const char* block, size_t size) noexcept nogil
cdef char* move_block(char* block, size_t size) noexcept nogil
cdef char* defragmented_block(char* block, size_t size) noexcept nogil
cdef void* defragmented(void* memory) noexcept nogil
