"""A container sorted by stream ID: see order.pyx."""

from libc.stdint cimport uint16_t, uint32_t, uint64_t

from node.engine.streams.ids cimport StreamId


cdef struct Chunk:
    StreamId low  # at most the chunk's first ID, and above all IDs in earlier chunks
    char* memory
    uint16_t first, count, room  # `first`: unused slots before the entries; `room`: capacity


cdef struct Order:
    Chunk* chunks
    uint32_t size, room  # number and capacity of `chunks`
    uint64_t count  # of entries
    uint32_t width  # bytes per entry; an entry starts with its ID


cdef struct Place:  # the position of an entry, or the end
    uint32_t chunk, at


cdef inline void open_order(Order* order, uint32_t width) noexcept nogil:
    order.chunks = NULL
    order.size = order.room = 0
    order.count, order.width = 0, width


cdef inline void* entry_at(const Order* order, const Place* place) noexcept nogil:
    """The entry at `place`; NULL at the end. The pointer is valid until the order changes."""
    cdef const Chunk* chunk = &order.chunks[place.chunk]
    return NULL if place.chunk >= order.size else chunk.memory + (chunk.first + place.at) * order.width


cdef inline void move_on(const Order* order, Place* place) noexcept nogil:
    """Moves `place` to the next entry."""
    place.at += 1
    if place.at == order.chunks[place.chunk].count:
        place.chunk += 1
        place.at = 0


cdef inline bint move_back(const Order* order, Place* place) noexcept nogil:
    """Moves `place` to the previous entry; False if there is none."""
    if not place.at:
        if not place.chunk:
            return False
        place.chunk -= 1
        place.at = order.chunks[place.chunk].count
    place.at -= 1
    return True


cdef inline void to_first(Place* place) noexcept nogil:
    place.chunk = place.at = 0


cdef inline void* last_entry(const Order* order) noexcept nogil:
    """The last entry; NULL if the order is empty."""
    cdef const Chunk* chunk
    if not order.size:
        return NULL
    chunk = &order.chunks[order.size - 1]
    return chunk.memory + (chunk.first + chunk.count - 1) * order.width


cdef inline StreamId id_of(const void* entry) noexcept nogil:
    return (<const StreamId*> entry)[0]


cdef void seek(const Order* order, StreamId id, Place* place) noexcept nogil
cdef void* look_up(const Order* order, StreamId id) noexcept nogil
cdef void* add_to(Order* order, StreamId id) noexcept nogil
cdef bint take_from(Order* order, StreamId id) noexcept nogil
cdef void take_first(Order* order, uint64_t count) noexcept nogil
cdef void copy_order(const Order* order, Order* other) noexcept nogil
cdef void close_last(Order* order) noexcept nogil
cdef void close_order(Order* order) noexcept nogil
cdef size_t order_bytes(const Order* order) noexcept nogil
