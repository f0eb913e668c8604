# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Memory for records, in steps of 8 bytes, the shortest in steps of 4. A block whose size is a multiple of 8 is aligned to 8.

Most records are short: 24 bytes hold a name and a value of ten letters each. Allocators that serve everybody round up to 16, and
the C library keeps a book beside each piece. A record knows its own size, so whoever gives its block back says how long it is,
and nothing else need be kept.

Blocks of one size share pages. A page whose last block came back is the kernel's again at once (its address stays ours), so
memory falls with the keys. One thread at a time may ask for memory.

Everything else comes from the C library through `allocate`, `resized` and `free`, which keep a running total. Never mix them with
the C library's own functions: the total would drift, and maxmemory with it.

Nothing here fails. When the system gives no more, a reserve is given up, and the node ends in order (`is_exhausted`); when that is
used up too, the process ends at once, as those of Redis do. What a client may make long is limited where it is asked for.
"""

import os

from libc.stdint cimport uint32_t, uint64_t
from libc.stdio cimport fprintf, stderr
from libc.stdlib cimport abort, malloc, realloc
from libc.stdlib cimport free as free_uncounted
from libc.string cimport memcpy


cdef extern from "<sys/mman.h>" nogil:
    void* mmap(void* address, size_t size, int protection, int flags, int fd, long offset)
    int munmap(void* address, size_t size)
    int madvise(void* address, size_t size, int advice)
    void* MAP_FAILED
    int PROT_READ, PROT_WRITE, MAP_PRIVATE, MAP_ANONYMOUS, MADV_DONTNEED


cdef extern from "malloc.h" nogil:
    size_t malloc_usable_size(void* memory)


cdef extern from * nogil:
    """
    #define shoal_add(total, change) __atomic_fetch_add(total, change, __ATOMIC_RELAXED)
    """
    void _add_atomically "shoal_add"(Py_ssize_t* total, Py_ssize_t change)


cdef enum:
    CHUNK_BYTES = 8  # the C library's header before each allocation
    REGION_PAGES = 64
    SYSTEM_PAGE_BYTES = 4096
    SIZES = 129  # BLOCK_BYTES_MAX // FINE_STEP_BYTES, and 0
    RESERVE_BYTES = 16 << 20


cdef struct Region:
    Region* next  # with free pages
    char* start
    uint64_t free  # a bit for each page


cdef struct Page:  # its blocks follow
    Page* next  # of the same size, with room
    Page* before
    Region* region
    char* given_back  # a block, in which the address of the next one stands
    uint32_t count  # of blocks in use
    uint32_t fresh  # where the part begins that was never in use


cdef Page* _roomy[SIZES]  # the first of each size
cdef Region* _regions  # with free pages
cdef size_t _used_bytes, _held_bytes
cdef Py_ssize_t _heap_bytes  # other threads allocate too
cdef void* _reserve = mmap(NULL, RESERVE_BYTES, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0)  # addresses alone
# A sanitizer must know the bounds of each block, and so allocates them all.
cdef size_t _longest = 0 if os.environ.get("PYTHONMALLOC", "").startswith("malloc") else BLOCK_BYTES_MAX


cdef void _give_reserve(size_t size) noexcept nogil:
    """Makes some room, once: enough to end in order, which who serves clients sees to. Else the process ends here."""
    global _reserve
    if _reserve == NULL:
        fprintf(stderr, "Out of memory: %zu bytes could not be allocated\n", size)
        abort()
    munmap(_reserve, RESERVE_BYTES)
    _reserve = NULL


cdef bint is_exhausted() noexcept nogil:
    """Whether the system gives no more memory, and the node has to end."""
    return _reserve == NULL


cdef void* allocate(size_t size) noexcept nogil:
    """Memory of the C library, to be freed with `free`."""
    cdef void* memory = malloc(size)
    while memory == NULL:
        _give_reserve(size)
        memory = malloc(size)
    count_heap(allocated_bytes(memory))
    return memory


cdef void* resized(void* memory, size_t size) noexcept nogil:
    """The same memory (NULL: none) with another size; it may have moved."""
    cdef size_t before = allocated_bytes(memory)
    cdef void* moved = realloc(memory, size)
    while moved == NULL:
        _give_reserve(size)
        moved = realloc(memory, size)
    count_heap(<Py_ssize_t> allocated_bytes(moved) - <Py_ssize_t> before)
    return moved


cdef void free(void* memory) noexcept nogil:
    """Frees memory from `allocate` or `resized`; NULL is ignored."""
    if memory != NULL:
        count_heap(-<Py_ssize_t> allocated_bytes(memory))
        free_uncounted(memory)


cdef size_t allocated_bytes(void* memory) noexcept nogil:
    """The size of one allocation in the C library's heap, with its header; 0 for NULL."""
    return 0 if memory == NULL else malloc_usable_size(memory) + CHUNK_BYTES


cdef void count_heap(Py_ssize_t change_bytes) noexcept nogil:
    _add_atomically(&_heap_bytes, change_bytes)


def heap_bytes() -> int:
    """The running total of allocations from the C library."""
    return _heap_bytes


def in_use() -> tuple[int, int]:
    """Bytes in blocks that are in use, and in their pages."""
    return _used_bytes, _held_bytes


cdef inline bint _is_full(const Page* page, size_t size) noexcept nogil:
    return page.given_back == NULL and page.fresh + size > PAGE_BYTES


cdef char* take_block(size_t size) noexcept nogil:
    """A block of at least this size."""
    cdef Page* page
    cdef char* block
    global _used_bytes
    size = block_bytes(size)
    if size > _longest:
        return <char*> allocate(size)
    page = _roomy[size // FINE_STEP_BYTES]
    if page == NULL:
        page = _new_page(size)
    block = page.given_back
    if block != NULL:
        memcpy(&page.given_back, block, sizeof(char*))
    else:
        block = <char*> page + page.fresh
        page.fresh += <uint32_t> size
    page.count += 1
    _used_bytes += size
    if _is_full(page, size):
        _unlink(page, size)
    return block


cdef void give_block(char* block, size_t size) noexcept nogil:
    """Gives back a block that was taken with a size that `block_bytes` rounds to the same."""
    cdef Page* page = <Page*> (<size_t> block & ~<size_t> (PAGE_BYTES - 1))
    cdef bint was_full
    global _used_bytes
    size = block_bytes(size)
    if size > _longest:
        free(block)
        return
    _used_bytes -= size
    was_full = _is_full(page, size)
    memcpy(block, &page.given_back, sizeof(char*))
    page.given_back = block
    page.count -= 1
    if was_full:
        _link(page, size)
    elif page.count == 0 and (page.next != NULL or page.before != NULL):
        _unlink(page, size)  # the only one with room stays: the next block would need one again
        _free_page(page)


cdef void give_pages(char* start, size_t size) noexcept nogil:
    """The system may have the whole pages in this part of a long block, whose content is not needed any more."""
    cdef size_t first = (<size_t> start + SYSTEM_PAGE_BYTES - 1) & ~<size_t> (SYSTEM_PAGE_BYTES - 1)
    cdef size_t last = (<size_t> start + size) & ~<size_t> (SYSTEM_PAGE_BYTES - 1)
    if last > first:
        madvise(<void*> first, last - first, MADV_DONTNEED)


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
    cdef Region* region = page.region
    global _regions, _held_bytes
    if not region.free:
        region.next = _regions
        _regions = region
    region.free |= <uint64_t> 1 << (<char*> page - region.start) // PAGE_BYTES
    _held_bytes -= PAGE_BYTES
    madvise(page, PAGE_BYTES, MADV_DONTNEED)


cdef Region* _new_region() noexcept nogil:
    """Addresses for pages, which take no memory before they are used."""
    cdef size_t size = (REGION_PAGES + 1) * PAGE_BYTES  # one more, since pages begin at multiples of their size
    cdef Region* region = <Region*> allocate(sizeof(Region))
    cdef void* start
    global _regions
    start = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0)
    while start == MAP_FAILED:
        _give_reserve(size)
        start = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0)
    region.start = <char*> ((<size_t> start + PAGE_BYTES - 1) & ~<size_t> (PAGE_BYTES - 1))
    region.free = ~<uint64_t> 0
    region.next = NULL
    _regions = region
    return region
