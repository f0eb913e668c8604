# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The allocator for records. Sizes are rounded up to 8 bytes, the smallest to 4. A block whose size is a
multiple of 8 is aligned to 8.

Most records are short: 24 bytes hold a key and a value of ten letters each. General-purpose allocators round
up to 16, and the C library adds a header to each allocation. A record knows its own size, so the caller
passes the size when it frees a block, and no header is needed.

Blocks of one size share pages. An empty page is returned to the kernel at once (its address stays mapped), so
memory use falls as keys are removed. Pages and the arena have one lock. Each worker thread keeps a few free
blocks of each size, so it seldom needs that lock; they go back to their pages before a thread runs alone.

Larger blocks come from the arena (arena.pyx), and so do the parts of tables and big values (`allocate_movable`). Everything else
comes from the C library (`allocate`), which any thread may use. `resized` and `free` take both kinds, and keep a running total.
Never mix them with the C library's own functions: the total would drift, and maxmemory with it.

The server's own buffers must evict no keys, so their owners make them *exempt*. Such an allocation is in a second total until it
is freed, however it is resized and whoever holds it by then. A hash set has their addresses. Freeing other memory takes no lock,
unless its bucket is in use. All that a worker allocates for a read is exempt until the read ends, since other workers may evict.

Defragmentation moves a block out of any page that is not full, into the page that serves new blocks of its size. So pages fill
up one after the other, and those that are left at the end of a cycle are empty. The arena chooses which of its segments to empty.

Allocation never fails. When the system runs out of memory, a reserve is released and the node shuts down
cleanly (`is_exhausted`). If the reserve runs out too, the process aborts, as Redis does. A command asks
before it makes a large allocation (`Request.has_memory`), and is refused if there is no memory for it.
"""

import os

from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.stdio cimport fprintf, stderr
from libc.stdlib cimport abort, malloc, realloc
from libc.stdlib cimport free as free_uncounted
from libc.string cimport memcpy

from node.base.atomics cimport add_int64, peek_int64, peek_pointer, poke_int64, poke_pointer
from node.base.parallel cimport (
    CACHE_LINE_BYTES, THREADS_MAX, Mutex, is_parallel, lock, pthread_mutex_init, pthread_mutex_unlock, this_thread, thread_number,
    unlock,
)
from node.base.platform cimport discard_pages, malloc_usable_size
from node.engine.core.arena cimport (
    ARENA_BYTES_MAX, arena_allocate, arena_free, arena_held_bytes, arena_used_bytes, chunk_bytes, is_draining, is_in_arena,
    plan_draining,
)
from node.engine.core.bounds cimport bounded


cdef extern from "<sys/mman.h>" nogil:
    void* mmap(void* address, size_t size, int protection, int flags, int fd, long offset)
    int munmap(void* address, size_t size)
    void* MAP_FAILED
    int PROT_READ, PROT_WRITE, MAP_PRIVATE, MAP_ANONYMOUS


cdef extern from "<pthread.h>" nogil:
    int pthread_mutex_lock(Mutex* mutex)
    int pthread_atfork(void (*before)() noexcept nogil, void (*in_parent)() noexcept nogil, void (*in_child)() noexcept nogil)


cdef enum:
    CHUNK_BYTES = 8  # the C library's header, and the arena's, before each allocation
    REGION_PAGES = 64
    SIZES = 129  # BLOCK_BYTES_MAX // FINE_STEP_BYTES, and 0
    RESERVE_BYTES = 16 << 20
    BATCH_BLOCKS = 16  # a worker takes and returns so many at a time
    UNCOUNTED_BYTES_MAX = 2048
    EXEMPTION_BITS = 12


cdef struct Region:
    Region* next  # the next region with free pages
    char* start
    uint64_t free  # a bit for each page


cdef struct Page:  # its blocks follow
    Page* next  # the next page with free blocks of this size
    Page* before
    Region* region
    char* given_back  # head of the free list; each free block holds the address of the next
    uint32_t count  # of blocks in use
    uint32_t fresh  # offset of the part that was never used


cdef struct Cache:  # a worker's free blocks, by size; each holds the address of the next
    (char*)[SIZES] first
    uint8_t[SIZES] counts
    int64_t uncounted_bytes  # what the worker has yet to add to `_used_bytes`
    int reads  # that it is running, one within the other
    int64_t read_bytes  # what they have allocated
    char[CACHE_LINE_BYTES] _apart


cdef struct Exemption:
    Exemption* next  # in its bucket
    const void* memory


cdef (Exemption*)[1 << EXEMPTION_BITS] _exemptions
cdef Mutex _exemptions_mutex
_reset_exemptions_mutex()
pthread_atfork(NULL, NULL, _reset_exemptions_mutex)

cdef Cache[THREADS_MAX] _caches
cdef Mutex _mutex
pthread_mutex_init(&_mutex, NULL)

cdef size_t _system_page_bytes = os.sysconf("SC_PAGE_SIZE")  # 4 KB on most machines, 64 KB on some ARM servers
cdef Page* _roomy[SIZES]  # for each size, the first page with free blocks
cdef Region* _regions  # with free pages
cdef int64_t _used_bytes, _held_bytes
cdef bint _moves_all
cdef int64_t _heap_bytes, _exempt_bytes  # other threads allocate too
cdef void* _reserve = mmap(NULL, RESERVE_BYTES, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0)  # addresses alone
# A sanitizer must know the bounds of each block, so under one all blocks come from malloc.
cdef size_t _longest = 0 if os.environ.get("PYTHONMALLOC", "").startswith("malloc") else BLOCK_BYTES_MAX


cdef void _give_reserve(size_t size) noexcept nogil:
    """Releases the reserve, so that the serving loop can shut down cleanly. A second call aborts."""
    global _reserve
    if _reserve == NULL:
        fprintf(stderr, "Out of memory: %zu bytes could not be allocated\n", size)
        abort()
    munmap(_reserve, RESERVE_BYTES)
    _reserve = NULL


cdef bint is_exhausted() noexcept nogil:
    """Whether the system is out of memory, so the node must shut down."""
    return _reserve == NULL


cdef void* allocate(size_t size) noexcept nogil:
    """Like `malloc`, but never NULL. Release the memory with `free`."""
    cdef void* memory = _allocate_uncounted(size)
    count_heap(allocated_bytes(memory))
    return memory


cdef inline void* _allocate_uncounted(size_t size) noexcept nogil:
    cdef void* memory
    while (memory := malloc(size)) == NULL:
        _give_reserve(size)
    return memory


cdef void* allocate_movable(size_t size) noexcept nogil:
    """Like `allocate`, for memory that its owner offers to `defragmented`. Like blocks, it is for the threads that run commands."""
    cdef void* memory = NULL
    if size <= ARENA_BYTES_MAX and _longest:
        lock(&_mutex)
        memory = arena_allocate(size)
        if memory != NULL and is_parallel and _adds_to_read(chunk_bytes(memory)):
            count_exempt(chunk_bytes(memory))
        unlock(&_mutex)
    return allocate(size) if memory == NULL else memory


cdef void* _reallocated(void* memory, size_t size) noexcept nogil:
    """Moves an allocation's content to a new, movable one."""
    cdef void* moved = allocate_movable(size)
    memcpy(moved, memory, min(size, allocated_bytes(memory) - CHUNK_BYTES))
    free(memory)
    return moved


cdef void* resized(void* memory, size_t size) noexcept nogil:
    """Like `realloc`, but never NULL. `memory` may be NULL, and may move."""
    cdef size_t before
    cdef void* moved
    if is_in_arena(memory):
        before = chunk_bytes(memory)
        return memory if size + CHUNK_BYTES <= before < size + CHUNK_BYTES + 16 else _reallocated(memory, size)
    while (moved := try_resize(memory, size)) == NULL:
        _give_reserve(size)
    return moved


cdef void* try_resize(void* memory, size_t size) noexcept nogil:
    """Like `realloc`, for memory that is not movable."""
    cdef int64_t before = allocated_bytes(memory)
    cdef Exemption* exemption = _take_exemption(memory)  # before another thread can get this address
    cdef void* moved = realloc(memory, size or 1)  # with 0, it would free the memory and return NULL
    if moved != NULL:
        _count_heap(<int64_t> allocated_bytes(moved) - before, exemption != NULL)
    if exemption != NULL:
        _put_exemption(exemption, exemption.memory if moved == NULL else moved)
    return moved


cdef void free(void* memory) noexcept nogil:
    """Frees memory from `allocate`, `allocate_movable` or `resized`; NULL is ignored."""
    if is_in_arena(memory):
        lock(&_mutex)
        if is_parallel and _adds_to_read(-<int64_t> chunk_bytes(memory)):
            count_exempt(-<int64_t> chunk_bytes(memory))
        arena_free(memory)
        unlock(&_mutex)
    elif memory != NULL:
        _count_heap(-<int64_t> allocated_bytes(memory), _drop_exemption(memory))
        free_uncounted(memory)


cdef size_t allocated_bytes(void* memory) noexcept nogil:
    """The size of one allocation, with its header; 0 for NULL."""
    if is_in_arena(memory):
        return chunk_bytes(memory)
    return 0 if memory == NULL else malloc_usable_size(memory) + CHUNK_BYTES


cdef void count_heap(Py_ssize_t change_bytes) noexcept nogil:
    _count_heap(change_bytes, False)


cdef inline void _count_heap(int64_t change_bytes, bint is_exempted) noexcept nogil:
    add_int64(&_exempt_bytes if is_exempted or _adds_to_read(change_bytes) else &_heap_bytes, change_bytes)


cpdef Py_ssize_t counted_bytes() noexcept nogil:
    """The running total of all that is allocated here and is not exempt."""
    return peek_int64(&_used_bytes) + arena_used_bytes() + peek_int64(&_heap_bytes)


def heap_bytes() -> int:
    """The running total of allocations from the C library and the arena."""
    return _heap_bytes + _exempt_bytes + arena_used_bytes()


def in_use() -> tuple[int, int]:
    """The bytes in allocated blocks, and the bytes in their pages."""
    return _used_bytes, _held_bytes


def slack_bytes() -> int:
    """The free space in pages and segments that are in use: the most that defragmentation can gain."""
    return _held_bytes - _used_bytes + arena_held_bytes() - arena_used_bytes()


cdef inline bint _is_full(const Page* page, size_t size) noexcept nogil:
    return page.given_back == NULL and page.fresh + size > PAGE_BYTES


cdef char* take_block(size_t size) noexcept nogil:
    """A block of at least this size."""
    cdef size_t wanted = size
    size = block_bytes(size)
    if size > _longest:
        return bounded(<char*> allocate_movable(size), wanted)
    if is_parallel:
        return bounded(_take_cached(size), wanted)
    poke_int64(&_used_bytes, _used_bytes + size)
    return bounded(_take_from_page(size), wanted)


cdef void give_block(char* block, size_t size) noexcept nogil:
    """Frees a block. `size` must round (`block_bytes`) to the same size as when it was allocated."""
    size = block_bytes(size)
    bounded(block, size)
    if size > _longest:
        free(block)
    elif is_parallel:
        _give_cached(block, size)
    else:
        poke_int64(&_used_bytes, _used_bytes - size)
        _give_to_page(block, size)


cdef inline char* _take_from_page(size_t size) noexcept nogil:
    cdef Page* page = _roomy[size // FINE_STEP_BYTES]
    cdef char* block
    if page == NULL:
        page = _new_page(size)
    block = page.given_back
    if block != NULL:
        memcpy(&page.given_back, block, sizeof(char*))
    else:
        block = <char*> page + page.fresh
        page.fresh += <uint32_t> size
    page.count += 1
    if _is_full(page, size):
        _unlink(page, size)
    return block


cdef inline void _give_to_page(char* block, size_t size) noexcept nogil:
    cdef Page* page = <Page*> (<size_t> block & ~<size_t> (PAGE_BYTES - 1))
    cdef bint was_full = _is_full(page, size)
    memcpy(block, &page.given_back, sizeof(char*))
    page.given_back = block
    page.count -= 1
    if was_full:
        _link(page, size)
    elif page.count == 0 and (page.next != NULL or page.before != NULL):
        _unlink(page, size)  # the last page with free blocks is kept for the next allocation
        _free_page(page)


cdef void give_pages(char* start, size_t size) noexcept nogil:
    """Returns the system pages that lie wholly in this range to the kernel. Their content is lost."""
    cdef size_t first = (<size_t> start + _system_page_bytes - 1) & ~(_system_page_bytes - 1)
    cdef size_t last = (<size_t> start + size) & ~(_system_page_bytes - 1)
    if last > first:
        discard_pages(<void*> first, last - first)


# Exempt allocations


cdef void* exempt(void* memory) noexcept nogil:
    """Leaves memory from `allocate` out of maxmemory, and returns it. It may be NULL, or exempt already."""
    cdef Exemption* exemption
    if memory != NULL and not is_exempt(memory) and (exemption := <Exemption*> malloc(sizeof(Exemption))) != NULL:
        _put_exemption(exemption, memory)
        count_exempt(allocated_bytes(memory))
    return memory


cdef void end_exemption(void* memory) noexcept nogil:
    """For a buffer that may become a key's value."""
    if _drop_exemption(memory):
        count_exempt(-<Py_ssize_t> allocated_bytes(memory))


cdef bint is_exempt(const void* memory) noexcept nogil:
    if peek_pointer(_bucket_of(memory)) == NULL:
        return False
    pthread_mutex_lock(&_exemptions_mutex)
    cdef bint is_found = _link_to(memory)[0] != NULL
    pthread_mutex_unlock(&_exemptions_mutex)
    return is_found


cdef void count_exempt(Py_ssize_t change_bytes) noexcept nogil:
    """Exempts an amount whose allocations are not known. The caller must take it back."""
    add_int64(&_heap_bytes, -change_bytes)
    add_int64(&_exempt_bytes, change_bytes)


cdef void* allocate_exempt(size_t size) noexcept nogil:
    """Exempt memory without an entry in the hash set. It cannot be resized, and only `free_exempt` frees it."""
    cdef void* memory = _allocate_uncounted(size)
    _count_heap(allocated_bytes(memory), True)
    return memory


cdef void free_exempt(void* memory) noexcept nogil:
    _count_heap(-<int64_t> allocated_bytes(memory), True)
    free_uncounted(memory)


cdef void begin_read() noexcept nogil:
    _caches[this_thread().number].reads += 1


cdef void end_read() noexcept nogil:
    cdef Cache* cache = &_caches[this_thread().number]
    cache.reads -= 1
    if not cache.reads and cache.read_bytes:
        count_exempt(-cache.read_bytes)
        cache.read_bytes = 0


cdef inline bint _adds_to_read(int64_t change_bytes) noexcept nogil:
    """Whether the thread is running a read. If so, the caller must exempt this change."""
    cdef Cache* cache = &_caches[this_thread().number]
    if cache.reads:
        cache.read_bytes += change_bytes
    return cache.reads


cpdef Py_ssize_t exempt_bytes() noexcept nogil:
    return peek_int64(&_exempt_bytes)


cdef void _reset_exemptions_mutex() noexcept nogil:
    pthread_mutex_init(&_exemptions_mutex, NULL)


cdef inline Exemption** _bucket_of(const void* memory) noexcept nogil:
    return &_exemptions[<uint64_t> <size_t> memory * 0x9E3779B97F4A7C15ULL >> (64 - EXEMPTION_BITS)]


cdef Exemption** _link_to(const void* memory) noexcept nogil:
    cdef Exemption** link = _bucket_of(memory)
    while link[0] != NULL and link[0].memory != memory:
        link = &link[0].next
    return link


cdef void _put_exemption(Exemption* exemption, const void* memory) noexcept nogil:
    exemption[0] = Exemption(NULL, memory)
    pthread_mutex_lock(&_exemptions_mutex)
    poke_pointer(_link_to(memory), exemption)
    pthread_mutex_unlock(&_exemptions_mutex)


cdef inline Exemption* _take_exemption(const void* memory) noexcept nogil:
    if peek_pointer(_bucket_of(memory)) == NULL:
        return NULL
    pthread_mutex_lock(&_exemptions_mutex)
    cdef Exemption** link = _link_to(memory)
    cdef Exemption* found = link[0]
    if found != NULL:
        poke_pointer(link, found.next)
    pthread_mutex_unlock(&_exemptions_mutex)
    return found


cdef inline bint _drop_exemption(const void* memory) noexcept nogil:
    cdef Exemption* exemption = _take_exemption(memory)
    if exemption == NULL:
        return False
    free_uncounted(exemption)
    return True


# The workers' free blocks


cdef inline void _push(Cache* cache, char* block, size_t size) noexcept nogil:
    memcpy(bounded(block, size), &cache.first[size // FINE_STEP_BYTES], sizeof(char*))
    cache.first[size // FINE_STEP_BYTES] = block
    cache.counts[size // FINE_STEP_BYTES] += 1


cdef inline char* _pop(Cache* cache, size_t size) noexcept nogil:
    cdef char* block = cache.first[size // FINE_STEP_BYTES]
    memcpy(&cache.first[size // FINE_STEP_BYTES], block, sizeof(char*))
    cache.counts[size // FINE_STEP_BYTES] -= 1
    return block


cdef inline void _count_used(Cache* cache, int64_t change) noexcept nogil:
    """Cached blocks do not count as used, or keys would be evicted to make room for them."""
    cache.uncounted_bytes += change
    if not -UNCOUNTED_BYTES_MAX < cache.uncounted_bytes < UNCOUNTED_BYTES_MAX:
        add_int64(&_used_bytes, cache.uncounted_bytes)
        if _adds_to_read(cache.uncounted_bytes):
            count_exempt(cache.uncounted_bytes)
        cache.uncounted_bytes = 0


cdef char* _take_cached(size_t size) noexcept nogil:
    cdef Cache* cache = &_caches[thread_number()]
    if not cache.counts[size // FINE_STEP_BYTES]:
        lock(&_mutex)
        for _ in range(BATCH_BLOCKS):
            _push(cache, _take_from_page(size), size)
        unlock(&_mutex)
    _count_used(cache, size)
    return _pop(cache, size)


cdef void _give_cached(char* block, size_t size) noexcept nogil:
    cdef Cache* cache = &_caches[thread_number()]
    _push(cache, block, size)
    _count_used(cache, -<int64_t> size)
    if cache.counts[size // FINE_STEP_BYTES] > 2 * BATCH_BLOCKS:
        lock(&_mutex)
        for _ in range(BATCH_BLOCKS):
            _give_to_page(_pop(cache, size), size)
        unlock(&_mutex)


cdef void return_cached_blocks(int worker) noexcept nogil:
    """Returns a worker's cached blocks to their pages. The caller must run alone."""
    cdef int index
    add_int64(&_used_bytes, _caches[worker].uncounted_bytes)
    _caches[worker].uncounted_bytes = 0
    for index in range(SIZES):
        while _caches[worker].counts[index]:
            _give_to_page(_pop(&_caches[worker], index * FINE_STEP_BYTES), index * FINE_STEP_BYTES)


# Defragmentation


cdef void begin_moving(bint moves_all) noexcept nogil:
    """Starts a cycle. `moves_all` is for tests: every allocation is moved, needed or not."""
    global _moves_all
    _moves_all = moves_all
    plan_draining(moves_all)


cdef inline bint _decided(bint is_sparse) noexcept nogil:
    if is_sparse or _moves_all:
        moves.hits += 1
        return True
    moves.misses += 1
    return False


cdef bint should_move(const char* block, size_t size) noexcept nogil:
    """Whether moving this block would help to empty its page or segment. If so, the caller must call `move_block`."""
    cdef const Page* page = <const Page*> (<size_t> block & ~<size_t> (PAGE_BYTES - 1))
    size = block_bytes(size)
    if size > _longest:
        return _decided(is_in_arena(block) and is_draining(block))
    return _decided(not _is_full(page, size) and page != _roomy[size // FINE_STEP_BYTES])


cdef char* move_block(char* block, size_t size) noexcept nogil:
    """Moves a block with `size` bytes of content; returns its new address."""
    cdef char* moved = take_block(size)
    memcpy(moved, block, size)
    give_block(block, size)
    return moved


cdef char* defragmented_block(char* block, size_t size) noexcept nogil:
    """Moves a block if that helps; returns its address."""
    return move_block(block, size) if should_move(block, size) else block


cdef void* defragmented(void* memory) noexcept nogil:
    """Moves memory from `allocate_movable` if that helps; returns its address."""
    if _decided(is_in_arena(memory) and is_draining(memory)):
        return _reallocated(memory, allocated_bytes(memory) - CHUNK_BYTES)
    return memory


# Pages


cdef void _link(Page* page, size_t size) noexcept nogil:
    cdef Page* first = _roomy[size // FINE_STEP_BYTES]
    page.next, page.before = first, NULL
    if first != NULL:
        first.before = page
    _roomy[size // FINE_STEP_BYTES] = page


cdef void _unlink(Page* page, size_t size) noexcept nogil:
    if page.next != NULL:
        page.next.before = page.before
    if page.before != NULL:
        page.before.next = page.next
    else:
        _roomy[size // FINE_STEP_BYTES] = page.next


cdef Page* _new_page(size_t size) noexcept nogil:
    """An empty page for blocks of this size."""
    cdef Region* region = _regions if _regions != NULL else _new_region()
    cdef int number = 0
    cdef Page* page
    global _regions, _held_bytes
    while not region.free >> number & 1:
        number += 1
    region.free &= ~(<uint64_t> 1 << number)
    if not region.free:
        _regions = region.next
    _held_bytes += PAGE_BYTES
    page = <Page*> (region.start + number * PAGE_BYTES)
    page.region = region
    page.given_back = NULL
    page.count = 0
    page.fresh = sizeof(Page)
    _link(page, size)
    return page


cdef void _free_page(Page* page) noexcept nogil:
    """Frees a page. A system page may hold several of our pages; it is returned to the kernel with the last of them."""
    cdef Region* region = page.region
    cdef size_t number = (<char*> page - region.start) // PAGE_BYTES
    cdef size_t count = max(_system_page_bytes // PAGE_BYTES, <size_t> 1), first = number - number % count
    cdef uint64_t neighbours = ((<uint64_t> 1 << count) - 1) << first
    global _regions, _held_bytes
    if not region.free:
        region.next = _regions
        _regions = region
    region.free |= <uint64_t> 1 << number
    _held_bytes -= PAGE_BYTES
    if region.free & neighbours == neighbours:
        give_pages(region.start + first * PAGE_BYTES, count * PAGE_BYTES)


cdef Region* _new_region() noexcept nogil:
    """Maps address space for pages. They take no memory until they are used."""
    cdef size_t alignment = max(_system_page_bytes, <size_t> PAGE_BYTES), size = REGION_PAGES * PAGE_BYTES + alignment
    cdef Region* region = <Region*> allocate(sizeof(Region))
    cdef void* start
    global _regions
    start = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0)
    while start == MAP_FAILED:
        _give_reserve(size)
        start = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0)
    region.start = <char*> ((<size_t> start + alignment - 1) & ~(alignment - 1))
    region.free = ~<uint64_t> 0
    region.next = NULL
    _regions = region
    return region
