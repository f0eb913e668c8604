"""See hits.pyx."""

from libc.stdint cimport uint32_t

from node.engine.core.memory cimport resized

cpdef enum Merging:  # what `settle` does with several hits of one document
    SUM
    MAX
    MIN
    KEEP


cdef struct Hit:
    double score
    uint32_t doc


cdef class Hits:
    cdef Hit* items
    cdef size_t count, capacity

    cpdef Hits settle(self, Merging merging)


cdef inline void add_hit(Hits hits, uint32_t doc, double score) noexcept:
    if hits.count == hits.capacity:
        hits.capacity = 2 * hits.capacity + 32
        hits.items = <Hit*> resized(hits.items, hits.capacity * sizeof(Hit))
    hits.items[hits.count] = Hit(score, doc)
    hits.count += 1


cdef inline size_t seek_hit(Hits hits, size_t low, uint32_t doc) noexcept nogil:
    """The first position from `low` on with this or a higher document. Near positions are found quickly."""
    cdef size_t step = 1, middle, high = low
    while high < hits.count and hits.items[high].doc < doc:
        low, high, step = high + 1, high + step, 2 * step
    high = min(high, hits.count)
    while low < high:
        middle = (low + high) // 2
        if hits.items[middle].doc < doc:
            low = middle + 1
        else:
            high = middle
    return low
