"""See terms.pyx."""

from libc.stdint cimport int64_t, uint16_t, uint32_t, uint64_t

from node.engine.core.buffer cimport Buffer
from node.engine.core.ranking cimport Ranking
from node.engine.core.table cimport Table
from node.search.index.documents cimport Documents, View
from node.search.index.hits cimport Hits
from node.search.index.spare cimport Spare

cdef enum:
    POSITION_BITS = 24
    INLINE_BYTES = 8
    SIZE_BITS = 40


cdef packed struct Postings:  # the value of a term's record
    char* memory  # or the entries themselves, if they fit
    uint64_t sizes  # of the entries in the lower SIZE_BITS, and above them their gap bytes
    uint32_t count  # of documents
    uint32_t last_doc
    float frequency  # in `last_doc`
    uint16_t last_run
    unsigned char has_sound  # it was given a phonetic code
    unsigned char language  # in which the term was last stemmed; 0: never


cdef class Terms:
    cdef Documents _documents
    cdef Table _table
    cdef Ranking _order
    cdef Spare _spare
    cdef bint _has_positions, _has_table
    cdef size_t _bytes, _closed_at
    cdef size_t counted_bytes  # of the terms and their entries, toward maxmemory
    cdef readonly size_t occurrences

    cdef Postings* add(self, const char* name, size_t size, uint64_t hashed, uint32_t doc, int field, uint32_t position) noexcept
    cdef uint32_t measure(self, bytes name, double* documents, double* entries) noexcept
    cdef uint32_t read(self, bytes name, View view, bytes weights, uint32_t low, uint32_t high, Hits among, Hits hits) noexcept


cdef class Occurrences:
    cdef Buffer _cursors, _heap
    cdef uint32_t _doc
    cdef int64_t position

    cdef void add(self, Terms terms, bytes name, bytes weights) noexcept
    cdef bint seek(self, uint32_t doc) noexcept
    cdef bint advance(self) noexcept
