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


cdef inline Hit* reserve_hits(Hits hits, size_t more) noexcept:
    """Makes room for at least one more, and returns its address."""
    if hits.count + more > hits.capacity:
        hits.capacity = max(2 * hits.capacity + 32, hits.count + more)
        hits.items = <Hit*> resized(hits.items, hits.capacity * sizeof(Hit))
    return hits.items + hits.count


cdef inline void add_hit(Hits hits, uint32_t doc, double score) noexcept:
    cdef Hit* hit = reserve_hits(hits, 1)
    hit.score, hit.doc = score, doc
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
