"""Reference-counted tables, and their handles for Python code: see partition.pyx."""

from libc.stdint cimport uint32_t, uint64_t

from node.engine.core.table cimport Table as Records


cdef class Table:
    cdef Records* data

    cdef int store(
        self, const char* key, size_t key_size, uint64_t hashed, int kind, const char* value, size_t value_size
    ) except -1
    cdef int _set_lru_at(self, uint64_t* entry, uint32_t lru) except -1
    cdef dict _items_in(self, size_t index)
    cdef list _keys_in(self, size_t index)
    cdef int _has_still(self, Py_ssize_t count) except -1
    cpdef bint put(self, bytes key, value) except -1


cdef Records* new_table() noexcept nogil
cdef Records* share_table(Records* table) noexcept nogil
cdef void release_table(Records* table) noexcept nogil
cdef Table handle_of(Records* table)
