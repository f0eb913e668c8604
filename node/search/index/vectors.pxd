"""See vectors.pyx."""

from libc.stdint cimport uint32_t, uint64_t

from node.engine.core.buffer cimport Buffer
from node.engine.core.table cimport Table
from node.engine.vectors.nodes cimport Graph
from node.engine.vectors.search cimport Search
from node.search.index.documents cimport Documents


cdef struct Head:  # of a saved piece. Each node follows: its key's size, key, level and vector, and each layer's count and links
    uint32_t form, dimensions, links_max
    uint32_t count, start, end  # of the graph's nodes; those of this piece
    uint64_t last_id


cdef class Vectors:
    cdef Documents _documents
    cdef Graph graph, _draft
    cdef Search _search
    cdef Buffer _first, _scratch
    cdef Table _unclaimed  # the record of each key's first node, which the graph owns
    cdef uint64_t _random
    cdef int _element
    cdef size_t _effort
    cdef bint _is_cosine
    cdef bint _has_lists  # a document has had several vectors
    cdef readonly size_t blob_bytes

    cdef void read_blob(self, const char* blob, float* to) noexcept
    cdef bint prepare(self, float* vector) noexcept
    cdef int put(self, uint32_t old, uint32_t doc, const char* key, size_t size, const float* vectors, size_t count) except -1
