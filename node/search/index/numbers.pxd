"""See numbers.pyx."""

from libc.math cimport NAN, copysign
from libc.stdint cimport uint32_t

from node.engine.core.buffer cimport Buffer
from node.engine.core.ranking cimport Ranking
from node.search.index.documents cimport Documents
from node.search.index.spare cimport Spare


cdef class Numbers:
    cdef Documents _documents
    cdef Ranking _order
    cdef Spare _spare
    cdef Buffer _first
    cdef size_t _record_bytes
    cdef readonly bint has_lists  # a document has had several values

    cdef size_t counted_bytes(self) noexcept
    cdef void begin(self, uint32_t doc, bint is_null) noexcept
    cdef void add(self, uint32_t doc, uint32_t ordinal, double value) noexcept


cdef inline double first_of(Numbers numbers, uint32_t doc) noexcept:
    return (<const double*> numbers._first.start)[doc] if doc < numbers._first.size // sizeof(double) else copysign(NAN, 1)
