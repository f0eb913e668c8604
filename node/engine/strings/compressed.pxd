"""Compressed strings: see compressed.pyx."""

from libc.stdint cimport int64_t, uint64_t

from node.engine.core.buffer cimport Buffer
from node.engine.core.dictionaries cimport COMPRESSED, Dictionary
from node.engine.core.records cimport KIND, TYPE


cpdef enum Mode:  # which strings are compressed as they are stored
    OFF
    LOADED  # those from files, RESTORE and slot imports
    ALL
    FORCED  # for tests: even if they do not shrink, and with tiny dictionaries


cdef struct Context:  # of a database
    Dictionary* dictionary  # NULL: none yet
    Buffer samples  # for the first one
    size_t unsampled  # strings until the next sample
    int64_t work  # since the dictionary was last checked, as a number of bytes
    bint is_new  # no walk has begun with this dictionary


cdef Mode compression_mode


cdef inline bint is_compressed(const char* record) noexcept nogil:
    return record[0] & (KIND | TYPE) == COMPRESSED


cdef Context* context_of(int db) noexcept nogil
cdef size_t dictionary_bytes() noexcept nogil
cdef size_t eligible_text(const char* record, const char** text) noexcept nogil
cdef bint is_due(const Context* context, const char* record, bint retries) noexcept nogil
cdef char* compress_entry(Context* context, uint64_t* entry, bint may_grow) noexcept nogil
cdef char* compress_loaded(int db, uint64_t* entry) noexcept nogil
