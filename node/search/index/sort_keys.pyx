# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The values of a SORTABLE text or tag field, so that sorting need not look up every key."""

cimport cython

from node.engine.core.buffer cimport append, close
from node.engine.core.records cimport TRUE, free_record, new_record, record_bytes
from node.search.index.documents cimport is_purged

from node.search.index.tokens import fold

cdef enum:
    STEP_DOCUMENTS = 8192


@cython.final
@cython.no_gc
cdef class SortKeys:
    def __cinit__(self, Documents documents not None, bint folds):
        self._documents, self._folds = documents, folds

    def __dealloc__(self):
        while _close_some(self):
            pass

    def memory_bytes(self):
        return self._bytes + self._records.capacity

    cdef int add(self, uint32_t doc, bytes text) except -1:
        """Stores the value of a new document; None if it has none."""
        cdef char* record = NULL
        while self._records.size <= doc * sizeof(record):  # even without one: a copy has the documents in another order
            append(&self._records, &record, sizeof(record))
        if text is None:
            return 0
        if self._folds:
            text = fold(text)
        record = new_record(text, len(text), TRUE, NULL, 0, 0, NULL)
        (<char**> self._records.start)[doc] = record
        self._bytes += record_bytes(record)
        return 0

    def purge(self, size_t start):
        """Does one step, from this document on. Returns the next start, or 0 at the end."""
        cdef size_t doc, count = self._records.size // sizeof(char*), end = min(start + STEP_DOCUMENTS, count)
        for doc in range(start, end):
            if is_purged(self._documents, doc):
                _remove(self, doc)
        return end if end < count else 0

    def close_some(self):
        """Frees some of the memory; False when nothing is left."""
        return _close_some(self)


cdef void _remove(SortKeys keys, uint32_t doc) noexcept:
    cdef char* record = sort_key_of(keys, doc)
    if record != NULL:
        keys._bytes -= record_bytes(record)
        free_record(record)
        (<char**> keys._records.start)[doc] = NULL


cdef bint _close_some(SortKeys keys) noexcept:
    cdef size_t doc, count = keys._records.size // sizeof(char*), kept = count - min(count, <size_t> STEP_DOCUMENTS)
    for doc in range(kept, count):
        _remove(keys, doc)
    keys._records.size = kept * sizeof(char*)
    if not kept:
        close(&keys._records)
    return kept > 0
