"""See documents.pyx."""

from libc.stdint cimport INT64_MAX, int64_t, uint16_t, uint32_t, uint64_t

from node.base.borrowed cimport bytes_data
from node.engine.core.buffer cimport Buffer
from node.engine.core.table cimport Table
from node.engine.keyspace.database cimport Keyspace
from node.search.index.hits cimport Hits

cdef extern from "<stdint.h>":
    const uint32_t NO_DOC "UINT32_MAX"

cdef enum:
    LOOKED_UP = 16

cdef enum:  # the states of a number
    FREE, CURRENT, DEAD


cdef struct Document:
    int64_t born, died  # versions of the index; `died` is INT64_MAX while it is current
    char* record  # has its key, and its number as the value. NULL: the number is free
    uint64_t fingerprint  # of all that was indexed
    int64_t expire_at_ms  # of its key; INT64_MAX: never
    float length, top_frequency  # of its words, by the weights of their fields
    float score
    uint16_t slot
    uint16_t bulk  # the size of its values, in rough units


cdef class Documents:
    cdef Keyspace db
    cdef Table table
    cdef Document* all
    cdef uint32_t end, capacity  # of `all`
    cdef char* states  # of each number
    cdef float* _lengths  # those of `all`, close together for scoring
    cdef bint has_expiries  # a document has had one
    cdef uint32_t _next  # where the search for a free number begins
    cdef Buffer dead  # numbers, in the order of their death
    cdef bytes _slots  # of the latest view that had any
    cdef double _outside_count, _outside_length  # of the current documents in other slots
    cdef size_t _closed_at, key_bytes
    cdef size_t bulk, dead_bulk  # of all documents; of those that the last finished purge has not removed
    cdef size_t _purged_bulk
    cdef bint _has_table
    cdef list _readers  # the version of each view
    cdef int64_t version, horizon
    cdef double total_length
    cdef readonly size_t count, made

    cdef uint32_t of_key(self, const char* key, size_t size, uint64_t hashed) noexcept
    cdef uint32_t add(self, const char* key, size_t size, uint64_t hashed) noexcept
    cdef void tally(self, uint32_t doc, int sign) noexcept
    cdef void remove(self, uint32_t doc, uint64_t hashed) noexcept
    cdef uint32_t current(self, uint32_t doc) noexcept
    cdef size_t vacant_bytes(self) noexcept


cdef class View:
    cdef Documents documents
    cdef int64_t version, now_ms
    cdef bytes slots
    cdef bint _has_outside  # some documents are in other slots, or excluded
    cdef readonly Hits excluded
    cdef public double count, total_length  # of its scope, unless a query sets those of the cluster

    cdef int look_up(self, list docs, Py_ssize_t start, const char** records) except -1


cdef inline bint was_current(View view, uint32_t doc) noexcept:
    """When the view was made. The number may be free."""
    if view.version == view.documents.version:
        return view.documents.states[doc] == CURRENT
    return view.documents.all[doc].born <= view.version < view.documents.all[doc].died


cdef inline bint is_in_scope(View view, uint32_t doc) noexcept nogil:
    cdef const Document* document = &view.documents.all[doc]
    return document.expire_at_ms > view.now_ms and (view.slots is None or bytes_data(view.slots)[document.slot])


cdef inline bint is_purged(Documents documents, uint32_t doc) noexcept:
    """Whether the running purge removes it."""
    return documents.states[doc] != CURRENT and documents.all[doc].died <= documents.horizon


cdef inline bint is_current(const Document* document) noexcept:
    return document.died == INT64_MAX
