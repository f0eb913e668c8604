"""See sort_keys.pyx."""

from libc.stdint cimport uint32_t

from node.engine.core.buffer cimport Buffer
from node.search.index.documents cimport Documents


cdef class SortKeys:
    cdef Documents _documents
    cdef Buffer _records  # a pointer for each document
    cdef size_t _bytes
    cdef bint _folds

    cdef int add(self, uint32_t doc, bytes text) except -1


cdef inline char* sort_key_of(SortKeys keys, uint32_t doc) noexcept:
    """Returns a record whose key is the text, or NULL. It lasts while a view sees the document."""
    return (<char**> keys._records.start)[doc] if doc < keys._records.size // sizeof(char*) else NULL
