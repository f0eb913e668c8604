"""A queue of addresses: of clients that need a part of the turn, of keys that are ready. NULL is never in it."""

from libc.string cimport memmove

from node.engine.core.buffer cimport Buffer, append, clear


cdef struct Queue:  # all zeros: empty
    Buffer items
    size_t first  # an offset


cdef inline bint has_items(const Queue* queue) noexcept nogil:
    return queue.items.size != 0


cdef inline void enqueue(Queue* queue, void* item) noexcept nogil:
    if queue.first > queue.items.size // 2:
        queue.items.size -= queue.first
        memmove(queue.items.start, queue.items.start + queue.first, queue.items.size)
        queue.first = 0
    append(&queue.items, &item, sizeof(item))


cdef inline void* dequeue(Queue* queue) noexcept nogil:
    """NULL if the queue is empty."""
    cdef void* item = NULL
    if has_items(queue):
        item = (<void**> (queue.items.start + queue.first))[0]
        queue.first += sizeof(item)
        if queue.first == queue.items.size:
            queue.first = 0
            clear(&queue.items)
    return item


cdef inline size_t queue_length(const Queue* queue) noexcept nogil:
    return (queue.items.size - queue.first) // sizeof(void*)
