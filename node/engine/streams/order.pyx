# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""A container sorted by stream ID, for a stream's nodes and the pending entries of groups and consumers.

Entries are stored in chunks of a few hundred. Most are added at the end and removed from the front, and
neither moves any others. Elsewhere, the entries on the shorter side move. An empty chunk is freed, and two
small neighbours are merged.
"""

from libc.stdint cimport uint16_t, uint32_t, uint64_t
from libc.string cimport memcpy, memmove

from node.engine.core.growth cimport grown_capacity
from node.engine.core.memory cimport allocate, allocate_movable, defragmented, free, resized
from node.engine.core.shadows cimport kept_copy, leave_part, share_part, unshared_part

cdef enum:
    CHUNK_ENTRIES = 256
    HALF_ENTRIES = 128
    JOIN_BELOW = 64
    FIRST_ENTRIES = 2  # initial capacity of the first chunk
    BLOCK_BYTES = 8  # what the allocator adds to a block


cdef inline char* _entries(const Order* order, const Chunk* chunk) noexcept nogil:
    return chunk.memory + chunk.first * order.width


cdef inline uint32_t _chunk_for(const Order* order, StreamId id) noexcept nogil:
    """The last chunk that starts at or below `id`, or else the first chunk."""
    cdef uint32_t low = 0, high = order.size - 1, middle
    if order.chunks[high].low <= id:
        return high
    while low < high:
        middle = (low + high + 1) >> 1
        if order.chunks[middle].low <= id:
            low = middle
        else:
            high = middle - 1
    return low


cdef inline uint32_t _position_in(const Order* order, const Chunk* chunk, StreamId id) noexcept nogil:
    """How many entries of a chunk are below an ID."""
    cdef uint32_t low = 0, high = chunk.count, middle
    cdef const char* entries = _entries(order, chunk)
    if high and id_of(entries + (high - 1) * order.width) < id:
        return high
    while low < high:
        middle = (low + high) >> 1
        if id_of(entries + middle * order.width) < id:
            low = middle + 1
        else:
            high = middle
    return low


cdef void seek(const Order* order, StreamId id, Position* position) noexcept nogil:
    """Sets `position` to the first entry whose ID is at least `id`, or to the end if there is none."""
    position.chunk = position.at = 0
    if not order.size:
        return
    position.chunk = _chunk_for(order, id)
    position.at = _position_in(order, &order.chunks[position.chunk], id)
    if position.at == order.chunks[position.chunk].count:
        position.chunk += 1
        position.at = 0


cdef void* look_up(const Order* order, StreamId id) noexcept nogil:
    """The entry with this ID; NULL if there is none."""
    cdef Position position
    cdef void* entry
    seek(order, id, &position)
    entry = entry_at(order, &position)
    return entry if entry != NULL and id_of(entry) == id else NULL


cdef void* add_to(Order* order, StreamId id) noexcept nogil:
    """Inserts and returns an entry for `id`, which must be new. The caller fills in all but the ID."""
    cdef uint32_t index = 0, at
    cdef Chunk* chunk
    cdef char* entry
    if not order.size:
        _new_chunk(order, 0, id, FIRST_ENTRIES)
    else:
        index = _chunk_for(order, id)
    chunk = &order.chunks[index]
    at = _position_in(order, chunk, id)
    if chunk.count == CHUNK_ENTRIES:
        if at == CHUNK_ENTRIES:
            index += 1
            _new_chunk(order, index, id, HALF_ENTRIES)
            at = 0
        else:
            _split(order, index)
            if at > HALF_ENTRIES:
                index, at = index + 1, at - HALF_ENTRIES
        chunk = &order.chunks[index]
    _open(order, chunk, at)
    entry = _entries(order, chunk) + at * order.width
    (<StreamId*> entry)[0] = id
    if id < chunk.low:
        chunk.low = id
    order.count += 1
    return entry


cdef bint take_from(Order* order, StreamId id) noexcept nogil:
    """Removes the entry with this ID; False if there is none."""
    cdef uint32_t index, at, width = order.width
    cdef Chunk* chunk
    cdef char* entries
    if not order.size:
        return False
    index = _chunk_for(order, id)
    chunk = &order.chunks[index]
    at = _position_in(order, chunk, id)
    entries = _entries(order, chunk)
    if at == chunk.count or id_of(entries + at * width) != id:
        return False
    if 2 * at < chunk.count:
        memmove(entries + width, entries, at * width)
        chunk.first += 1
    else:
        memmove(entries + at * width, entries + (at + 1) * width, (chunk.count - at - 1) * width)
    chunk.count -= 1
    order.count -= 1
    if chunk.count < JOIN_BELOW:
        _join(order, index)
    return True


cdef void take_first(Order* order, uint64_t count) noexcept nogil:
    """Removes the first `count` entries, which must exist."""
    cdef uint32_t whole = 0
    order.count -= count
    while count and count >= order.chunks[whole].count:
        count -= order.chunks[whole].count
        free(order.chunks[whole].memory)
        whole += 1
    if whole:
        order.size -= whole
        memmove(order.chunks, order.chunks + whole, order.size * sizeof(Chunk))
    if count:
        order.chunks[0].first += <uint16_t> count
        order.chunks[0].count -= <uint16_t> count
    if not order.size:
        free(order.chunks)
        open_order(order, order.width)


cdef void copy_order(const Order* order, Order* other) noexcept nogil:
    """Initialises `other` as a copy of `order`."""
    cdef uint32_t at
    cdef const Chunk* chunk
    other[0] = order[0]
    other.capacity = order.size
    other.chunks = <Chunk*> allocate(order.size * sizeof(Chunk)) if order.size else NULL
    for at in range(order.size):
        chunk = &order.chunks[at]
        other.chunks[at] = chunk[0]
        other.chunks[at].first, other.chunks[at].capacity = 0, chunk.count
        other.chunks[at].memory = <char*> allocate_movable(chunk.count * order.width)
        memcpy(other.chunks[at].memory, _entries(order, chunk), chunk.count * order.width)


cdef void close_last(Order* order) noexcept nogil:
    """Frees the last chunk. Only for an order that is being closed."""
    order.size -= 1
    free(order.chunks[order.size].memory)


cdef void close_order(Order* order) noexcept nogil:
    close_shared(NULL, order)


cdef size_t order_bytes(const Order* order) noexcept nogil:
    """The memory used by the order, excluding anything that its entries point to."""
    cdef uint32_t at
    cdef size_t entries = 0
    for at in range(order.size):
        entries += order.chunks[at].capacity
    return entries * order.width + order.size * BLOCK_BYTES + order.capacity * sizeof(Chunk)


# Chunks


cdef void _open(const Order* order, Chunk* chunk, uint32_t at) noexcept nogil:
    """Opens a gap for an entry at index `at`. The chunk must not be full."""
    cdef uint32_t width = order.width, capacity
    if chunk.first and 2 * at < chunk.count:
        chunk.first -= 1
        memmove(_entries(order, chunk), _entries(order, chunk) + width, at * width)
        chunk.count += 1
        return
    if chunk.first + chunk.count == chunk.capacity:
        if 2 * chunk.first >= chunk.capacity:  # at least the front half is unused
            memcpy(chunk.memory, _entries(order, chunk), chunk.count * width)
        else:
            # At least a quarter is spare, or a sliding window would move at every addition
            capacity = min(<uint32_t> grown_capacity(chunk.count + (chunk.count >> 2) + 1, 2), <uint32_t> CHUNK_ENTRIES)
            if chunk.first:
                memmove(chunk.memory, _entries(order, chunk), chunk.count * width)
            if capacity > chunk.capacity:
                chunk.memory = <char*> resized(chunk.memory, capacity * width)
                chunk.capacity = <uint16_t> capacity
        chunk.first = 0
    memmove(
        _entries(order, chunk) + (at + 1) * width, _entries(order, chunk) + at * width, (chunk.count - at) * width
    )
    chunk.count += 1


cdef void _new_chunk(Order* order, uint32_t at, StreamId low, uint32_t capacity) noexcept nogil:
    """Inserts an empty chunk at index `at`."""
    cdef Chunk* chunk
    if order.size == order.capacity:
        order.capacity += (order.capacity >> 2) + 1
        order.chunks = <Chunk*> resized(order.chunks, order.capacity * sizeof(Chunk))
    chunk = &order.chunks[at]
    memmove(chunk + 1, chunk, (order.size - at) * sizeof(Chunk))
    chunk.low, chunk.memory, chunk.capacity = low, <char*> allocate_movable(capacity * order.width), <uint16_t> capacity
    chunk.first = chunk.count = 0
    order.size += 1


cdef void _split(Order* order, uint32_t at) noexcept nogil:
    """Moves the upper half of a full chunk to a new one."""
    cdef uint32_t half = HALF_ENTRIES * order.width
    cdef Chunk* chunk
    _new_chunk(order, at + 1, id_of(_entries(order, &order.chunks[at]) + half), HALF_ENTRIES + HALF_ENTRIES // 2)
    chunk = &order.chunks[at]
    memcpy(chunk[1].memory, _entries(order, chunk) + half, half)
    chunk.count = chunk[1].count = HALF_ENTRIES


cdef void _join(Order* order, uint32_t at) noexcept nogil:
    """Drops an empty chunk, or merges a small one with the next if together they are at most half full."""
    cdef Chunk* chunk = &order.chunks[at]
    cdef uint32_t total, width = order.width
    cdef char* memory
    if not chunk.count:
        _drop(order, at)
        return
    if at + 1 == order.size or chunk.count + chunk[1].count > HALF_ENTRIES:
        return
    total = chunk.count + chunk[1].count
    memory = <char*> allocate_movable(total * width)
    memcpy(memory, _entries(order, chunk), chunk.count * width)
    memcpy(memory + chunk.count * width, _entries(order, chunk + 1), chunk[1].count * width)
    free(chunk.memory)
    chunk.memory, chunk.first = memory, 0
    chunk.capacity = chunk.count = <uint16_t> total
    _drop(order, at + 1)


cdef void _drop(Order* order, uint32_t at) noexcept nogil:
    free(order.chunks[at].memory)
    order.size -= 1
    memmove(order.chunks + at, order.chunks + at + 1, (order.size - at) * sizeof(Chunk))


# Sharing chunks with a shadow: see shadows.pyx. The functions that end in `_shared` also take NULL for none.


cdef void share_order(Shadow* shadow, Order* old) noexcept nogil:
    """`old` begins as a copy of the live order's struct."""
    cdef uint32_t at
    old.chunks = <Chunk*> kept_copy(shadow, old.chunks, old.size * sizeof(Chunk))
    for at in range(old.size):
        share_part(shadow, old.chunks[at].memory)


cdef void unshare_chunks(Shadow* shadow, Order* order, StreamId id) noexcept nogil:
    """Lets the live order add, change or remove the entry with this ID. Entries may move, but positions stay valid."""
    if not order.size:
        return
    cdef uint32_t index = _chunk_for(order, id)
    cdef Chunk* chunk = &order.chunks[index]
    _unshare(shadow, chunk, order.width)
    if chunk.count <= JOIN_BELOW and index + 1 < order.size:  # a removal may join them
        _unshare(shadow, chunk + 1, order.width)


cdef inline void _unshare(Shadow* shadow, Chunk* chunk, size_t width) noexcept nogil:
    chunk.memory = <char*> unshared_part(shadow, chunk.memory, (chunk.first + chunk.count) * width, chunk.capacity * width)


cdef void close_shared(Shadow* shadow, Order* order) noexcept nogil:
    cdef uint32_t at
    for at in range(order.size):
        if shadow == NULL or not leave_part(shadow, order.chunks[at].memory):
            free(order.chunks[at].memory)
    free(order.chunks)


# Defragmentation


cdef bint defragment_order(Order* order, Progress* progress) noexcept nogil:
    """One step over the chunks, using `progress.chunk`; False at the end."""
    if progress.chunk >= order.size:
        return False
    order.chunks[progress.chunk].memory = <char*> defragmented(order.chunks[progress.chunk].memory)
    progress.chunk += 1
    return True


cdef void* entry_to_move(const Order* order, Progress* progress) noexcept nogil:
    """The first entry at or after `bucket` and `position` of `progress`; NULL at the end. The caller advances `position`."""
    while progress.bucket < order.size:
        if progress.position < order.chunks[progress.bucket].count:
            return _entries(order, &order.chunks[progress.bucket]) + progress.position * order.width
        progress.bucket += 1
        progress.position = 0
    return NULL
