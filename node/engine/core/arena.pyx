# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Memory of any size up to 32 KB that can be defragmented. Only memory.pyx allocates here, under its lock.

The C library cannot say which of its pages are nearly empty, nor keep new allocations out of them. The arena can, at the same
cost: a *chunk* has a header of 8 bytes, and its size is a multiple of 16. Chunks lie back to back in *segments* of 512 KB. Free
neighbours are merged. There is a list of free chunks for each size, and an allocation takes the smallest that fits. An empty
segment is returned to the kernel (its addresses stay mapped), except for one spare.

A defragmentation cycle *drains* sparse segments: their free chunks leave the lists, so whatever is moved lands elsewhere. A
segment that is not empty at the end of the cycle is reopened.
"""

from libc.stdint cimport uint32_t, uint64_t
from posix.mman cimport MAP_ANONYMOUS, MAP_FAILED, MAP_PRIVATE, PROT_READ, PROT_WRITE, mmap, munmap

from node.base.atomics cimport peek_pointer, peek_size, poke_pointer, poke_size
from node.base.platform cimport discard_pages


cdef extern from *:
    int trailing_zeros "__builtin_ctzll"(unsigned long long number) nogil


cdef enum:
    SEGMENT_BITS = 19
    SEGMENT_BYTES = 1 << SEGMENT_BITS
    HEAD_BYTES = 8
    ROOM_BYTES = SEGMENT_BYTES - 2 * HEAD_BYTES  # for chunks; they start at HEAD_BYTES, so that their content is aligned to 16
    CHUNK_BYTES_MIN = 32
    FREE = 1  # in a chunk's size
    LIST_WORDS = 33
    LISTS = 64 * LIST_WORDS  # by size / 16; the last has all larger chunks
    ZONE_BITS = 32  # a zone of the address space has one array of segments
    ZONES = 1 << 16
    ZONE_SEGMENTS = 1 << (ZONE_BITS - SEGMENT_BITS)
    DENSE_SHARE = 32  # a cautious cycle drains at most one in this many segments that are over three quarters full


cdef struct Chunk:
    uint32_t size  # with the header
    uint32_t size_before  # of the chunk before it; 0: it is the first
    Chunk* next  # in its list, while it is free; otherwise the content starts here
    Chunk* before


cdef struct Segment:
    char* start  # NULL: these addresses are not ours
    Segment* next  # among the draining or the unused ones
    Segment* before
    uint32_t used_bytes
    uint32_t cycle  # the last one that decided whether to drain it
    bint is_draining


cdef Segment* _zones[ZONES]
cdef Chunk* _lists[LISTS]
cdef uint64_t[LIST_WORDS] _filled_lists  # a bit for each list that is not empty
cdef uint64_t _filled_words  # a bit for each word of those that is not 0
cdef Segment* _spare  # empty, but resident
cdef Segment* _unused
cdef Segment* _draining
cdef size_t _used_bytes, _segments  # `_segments`: those in use
# The plan of the current cycle
cdef uint32_t _cycle
cdef size_t _sparse_bytes  # a segment with no more in use may be drained
cdef Py_ssize_t _drains_left, _dense_drains_left
cdef bint _drains_all
cdef size_t _drained, _opened  # segments, since it started


cdef inline Segment* _segment_of(const void* memory) noexcept nogil:
    """NULL if the arena has nothing in this zone."""
    cdef Segment* zone = <Segment*> peek_pointer(&_zones[<size_t> memory >> ZONE_BITS & (ZONES - 1)])
    return NULL if zone == NULL else zone + (<size_t> memory >> SEGMENT_BITS & (ZONE_SEGMENTS - 1))


cdef inline Chunk* _behind(const Chunk* chunk) noexcept nogil:
    """The next chunk of the segment; NULL after the last."""
    cdef size_t end = <size_t> chunk + (chunk.size & ~<uint32_t> FREE)
    return NULL if end & (SEGMENT_BYTES - 1) == HEAD_BYTES + ROOM_BYTES else <Chunk*> end


cdef bint is_in_arena(const void* memory) noexcept nogil:
    """Any thread may ask."""
    cdef Segment* segment = _segment_of(memory)
    return segment != NULL and peek_pointer(&segment.start) != NULL


cdef size_t chunk_bytes(const void* memory) noexcept nogil:
    """The size of an allocation, with its header."""
    return (<const uint32_t*> (<const char*> memory - HEAD_BYTES))[0]


cdef size_t arena_used_bytes() noexcept nogil:
    return peek_size(&_used_bytes)


cdef size_t arena_held_bytes() noexcept nogil:
    """The size of the segments in use."""
    return _segments * SEGMENT_BYTES


cdef void* arena_allocate(size_t size) noexcept nogil:
    """NULL if the system has no memory. `size` must be at most ARENA_BYTES_MAX."""
    cdef uint32_t needed = max((<uint32_t> size + HEAD_BYTES + 15) & ~<uint32_t> 15, <uint32_t> CHUNK_BYTES_MIN), rest_bytes
    cdef Chunk* chunk = _smallest_from(needed >> 4)
    cdef Chunk* rest
    if chunk != NULL:
        _unlink(chunk)
    else:
        chunk = _open_segment()
        if chunk == NULL:
            return NULL
    chunk.size &= ~<uint32_t> FREE
    rest_bytes = chunk.size - needed
    if rest_bytes >= CHUNK_BYTES_MIN:
        chunk.size = needed
        rest = <Chunk*> (<char*> chunk + needed)
        rest.size_before = needed
        _mark_free(rest, rest_bytes)
        _link(rest)
    _segment_of(chunk).used_bytes += chunk.size
    poke_size(&_used_bytes, _used_bytes + chunk.size)
    return <char*> chunk + HEAD_BYTES


cdef void arena_free(void* memory) noexcept nogil:
    cdef Chunk* chunk = <Chunk*> (<char*> memory - HEAD_BYTES)
    cdef Chunk* other = _behind(chunk)
    cdef Segment* segment = _segment_of(chunk)
    cdef uint32_t size = chunk.size
    segment.used_bytes -= size
    poke_size(&_used_bytes, _used_bytes - size)
    if other != NULL and other.size & FREE:
        size += other.size - FREE
        if not segment.is_draining:
            _unlink(other)
    other = <Chunk*> (<char*> chunk - chunk.size_before)
    if other.size & FREE:
        size += chunk.size_before
        chunk = other
        if not segment.is_draining:
            _unlink(other)
    if not segment.used_bytes:
        _close_segment(segment)
        return
    _mark_free(chunk, size)
    if not segment.is_draining:
        _link(chunk)


# Free chunks


cdef inline void _mark_free(Chunk* chunk, uint32_t size) noexcept nogil:
    chunk.size = size | FREE
    if _behind(chunk) != NULL:
        _behind(chunk).size_before = size


cdef inline size_t _list_of(const Chunk* chunk) noexcept nogil:
    return min(chunk.size >> 4, <uint32_t> (LISTS - 1))


cdef inline Chunk* _smallest_from(size_t number) noexcept nogil:
    """The first chunk of this list or a later one; NULL if all are empty."""
    cdef size_t word = number >> 6
    cdef uint64_t bits = _filled_lists[word] >> (number & 63)
    if bits:
        return _lists[number + trailing_zeros(bits)]
    bits = _filled_words >> (word + 1)
    if not bits:
        return NULL
    word += 1 + trailing_zeros(bits)
    return _lists[64 * word + trailing_zeros(_filled_lists[word])]


cdef inline void _link(Chunk* chunk) noexcept nogil:
    cdef size_t number = _list_of(chunk)
    global _filled_words
    chunk.next, chunk.before = _lists[number], NULL
    if chunk.next != NULL:
        chunk.next.before = chunk
    _lists[number] = chunk
    _filled_lists[number >> 6] |= <uint64_t> 1 << (number & 63)
    _filled_words |= <uint64_t> 1 << (number >> 6)


cdef inline void _unlink(Chunk* chunk) noexcept nogil:
    cdef size_t number = _list_of(chunk)
    global _filled_words
    if chunk.next != NULL:
        chunk.next.before = chunk.before
    if chunk.before != NULL:
        chunk.before.next = chunk.next
        return
    _lists[number] = chunk.next
    if chunk.next == NULL:
        _filled_lists[number >> 6] &= ~(<uint64_t> 1 << (number & 63))
        if not _filled_lists[number >> 6]:
            _filled_words &= ~(<uint64_t> 1 << (number >> 6))


# Segments


cdef Chunk* _open_segment() noexcept nogil:
    """The only chunk of an empty segment, which is in no list; NULL if the system has no memory."""
    cdef Segment* segment
    cdef Chunk* chunk
    global _spare, _unused, _segments, _opened
    if _spare != NULL:
        segment = _spare
        _spare = NULL
    elif _unused != NULL:
        segment = _unused
        _unused = segment.next
    else:
        segment = _map_segment()
        if segment == NULL:
            return NULL
    _segments += 1
    _opened += 1
    segment.cycle = _cycle
    chunk = <Chunk*> (segment.start + HEAD_BYTES)
    chunk.size, chunk.size_before = ROOM_BYTES, 0
    return chunk


cdef void _close_segment(Segment* segment) noexcept nogil:
    global _spare, _unused, _segments
    if segment.is_draining:
        _stop_draining(segment)
    _segments -= 1
    if _spare == NULL:
        _spare = segment
    else:
        discard_pages(segment.start, SEGMENT_BYTES)
        segment.next = _unused
        _unused = segment


cdef inline char* _mapped(size_t size) noexcept nogil:
    cdef void* start = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0)
    return NULL if start == MAP_FAILED else <char*> start


cdef Segment* _map_segment() noexcept nogil:
    """Keeps the highest aligned part of a larger mapping: it adjoins the previous segment, so the kernel merges the two."""
    cdef char* mapped = _mapped(2 * SEGMENT_BYTES)
    cdef size_t excess = <size_t> mapped & (SEGMENT_BYTES - 1)
    cdef char* start
    if mapped == NULL:
        return NULL
    start = mapped + SEGMENT_BYTES - excess
    munmap(mapped, SEGMENT_BYTES - excess)
    if excess:
        munmap(start + SEGMENT_BYTES, excess)
    if _segment_of(start) == NULL:
        poke_pointer(&_zones[<size_t> start >> ZONE_BITS], _mapped(ZONE_SEGMENTS * sizeof(Segment)))
        if _segment_of(start) == NULL:
            munmap(start, SEGMENT_BYTES)
            return NULL
    poke_pointer(&_segment_of(start).start, start)
    return _segment_of(start)


# Defragmentation


cdef void plan_draining(bint drains_all) noexcept nogil:
    """Starts a cycle. It drains segments with about the average free space or more, while the others have room for their content.

    The holes of a dense segment may be too small for anything. Then what is moved needs new segments, and the old ones are empty
    only late in the cycle. So few dense segments are drained at a time, unless the last cycle needed hardly any new ones.
    """
    cdef size_t free_bytes = arena_held_bytes() - _used_bytes
    global _cycle, _sparse_bytes, _drains_left, _dense_drains_left, _drains_all, _drained, _opened
    _cycle += 1
    _sparse_bytes = SEGMENT_BYTES - free_bytes // max(_segments, <size_t> 1) * 9 // 10
    _drains_left = free_bytes * 7 // 8 // SEGMENT_BYTES
    _dense_drains_left = _segments if 4 * _opened < _drained else _segments // DENSE_SHARE + 1
    _drains_all, _drained, _opened = drains_all, 0, 0


cdef bint is_draining(const void* memory) noexcept nogil:
    """Whether this allocation should be moved. A cycle's first question about a segment decides."""
    cdef Segment* segment = _segment_of(memory)
    if segment.cycle != _cycle:
        segment.cycle = _cycle
        if not segment.is_draining and (_drains_all or _admit(segment)):
            _drain(segment)
    return segment.is_draining


cdef bint _admit(const Segment* segment) noexcept nogil:
    """Whether the plan allows draining this segment too; if so, counts it."""
    global _drains_left, _dense_drains_left
    if segment.used_bytes > SEGMENT_BYTES // 8 and (segment.used_bytes > _sparse_bytes or _drains_left <= 0):
        return False
    if segment.used_bytes > SEGMENT_BYTES // 4 * 3:
        if not _dense_drains_left:
            return False
        _dense_drains_left -= 1
    _drains_left -= 1
    return True


cdef void _drain(Segment* segment) noexcept nogil:
    cdef Chunk* chunk = <Chunk*> (segment.start + HEAD_BYTES)
    global _draining, _drained
    _drained += 1
    while chunk != NULL:
        if chunk.size & FREE:
            _unlink(chunk)
        chunk = _behind(chunk)
    segment.is_draining, segment.next, segment.before = True, _draining, NULL
    if _draining != NULL:
        _draining.before = segment
    _draining = segment


cdef void _stop_draining(Segment* segment) noexcept nogil:
    global _draining
    segment.is_draining = False
    if segment.next != NULL:
        segment.next.before = segment.before
    if segment.before != NULL:
        segment.before.next = segment.next
    else:
        _draining = segment.next


cdef bint reopen_segment() noexcept nogil:
    """Makes one draining segment available again; False if there is none."""
    cdef Chunk* chunk
    if _draining == NULL:
        return False
    chunk = <Chunk*> (_draining.start + HEAD_BYTES)
    _stop_draining(_draining)
    while chunk != NULL:
        if chunk.size & FREE:
            _link(chunk)
        chunk = _behind(chunk)
    return True
