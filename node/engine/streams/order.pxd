"""A container sorted by stream ID: see order.pyx."""

from libc.stdint cimport uint16_t, uint32_t, uint64_t

from node.engine.core.memory cimport Progress
from node.engine.core.shadows cimport Shadow
from node.engine.streams.ids cimport StreamId


cdef struct Chunk:
    StreamId low  # at most the chunk's first ID, and above all IDs in earlier chunks
    char* memory
    uint16_t first, count, capacity  # `first`: unused slots before the entries; `capacity`: capacity


cdef struct Order:
    Chunk* chunks
    uint32_t size, capacity  # number and capacity of `chunks`
    uint64_t count  # of entries
    uint32_t width  # bytes per entry; an entry starts with its ID


cdef struct Position:  # the position of an entry, or the end
    uint32_t chunk, at


cdef inline void open_order(Order* order, uint32_t width) noexcept nogil:
    order.chunks = NULL
    order.size = order.capacity = 0
    order.count, order.width = 0, width


cdef inline void* entry_at(const Order* order, const Position* position) noexcept nogil:
    """The entry at `position`; NULL at the end. The pointer is valid until the order changes."""
    cdef const Chunk* chunk = &order.chunks[position.chunk]
    return NULL if position.chunk >= order.size else chunk.memory + (chunk.first + position.at) * order.width


cdef inline void move_on(const Order* order, Position* position) noexcept nogil:
    """Moves `position` to the next entry."""
    position.at += 1
    if position.at == order.chunks[position.chunk].count:
        position.chunk += 1
        position.at = 0


cdef inline bint move_back(const Order* order, Position* position) noexcept nogil:
    """Moves `position` to the previous entry; False if there is none."""
    if not position.at:
        if not position.chunk:
            return False
        position.chunk -= 1
        position.at = order.chunks[position.chunk].count
    position.at -= 1
    return True


cdef inline void to_first(Position* position) noexcept nogil:
    position.chunk = position.at = 0


cdef inline void* last_entry(const Order* order) noexcept nogil:
    """The last entry; NULL if the order is empty."""
    cdef const Chunk* chunk
    if not order.size:
        return NULL
    chunk = &order.chunks[order.size - 1]
    return chunk.memory + (chunk.first + chunk.count - 1) * order.width


cdef inline StreamId id_of(const void* entry) noexcept nogil:
    return (<const StreamId*> entry)[0]


cdef void seek(const Order* order, StreamId id, Position* position) noexcept nogil
cdef void* look_up(const Order* order, StreamId id) noexcept nogil
cdef void* add_to(Order* order, StreamId id) noexcept nogil
cdef bint take_from(Order* order, StreamId id) noexcept nogil
cdef void take_first(Order* order, uint64_t count) noexcept nogil
cdef void copy_order(const Order* order, Order* other) noexcept nogil
cdef void close_last(Order* order) noexcept nogil
cdef void close_order(Order* order) noexcept nogil
cdef size_t order_bytes(const Order* order) noexcept nogil
cdef bint defragment_order(Order* order, Progress* progress) noexcept nogil
cdef void* entry_to_move(const Order* order, Progress* progress) noexcept nogil

cdef void share_order(Shadow* shadow, Order* old) noexcept nogil
cdef void unshare_chunks(Shadow* shadow, Order* order, StreamId id) noexcept nogil
cdef void close_shared(Shadow* shadow, Order* order) noexcept nogil


cdef inline void* add_to_shared(Shadow* shadow, Order* order, StreamId id) noexcept nogil:
    if shadow != NULL:
        unshare_chunks(shadow, order, id)
    return add_to(order, id)


cdef inline void take_from_shared(Shadow* shadow, Order* order, StreamId id) noexcept nogil:
    if shadow != NULL:
        unshare_chunks(shadow, order, id)
    take_from(order, id)
