"""The keys of one instant, encoded while commands go on: see snapshot.pyx."""

from libc.stdint cimport uint64_t

from node.engine.core.buffer cimport Buffer
from node.engine.core.table cimport Table
from node.engine.core.values cimport Saving


cdef class Encoder:
    cdef bint compresses  # these two are copied to each `Saving`
    cdef int reader

    cdef void select(self, Buffer* out, int db, size_t key_count, size_t expire_count) noexcept nogil
    cdef void write(self, const char* record, Saving* to) noexcept nogil


cdef bint must_wait(Table* table, const uint64_t* entry) noexcept nogil
