"""A container sorted by name: see names.pyx."""

from libc.stdint cimport uint32_t

from node.engine.core.shadows cimport Shadow


cdef struct Name:  # the first field of every item
    const char* text
    size_t size


cdef struct Names:  # sorted by name; a zeroed struct is empty
    Name** items
    uint32_t count, capacity


cdef void* find_name(const Names* names, const char* text, size_t size) noexcept nogil
cdef uint32_t index_of(const Names* names, const Name* item) noexcept nogil
cdef Name* copy_item(const Name* item, size_t bytes) noexcept nogil
cdef void share_names(Shadow* shadow, Names* old) noexcept nogil
cdef Name* add_name(Names* names, const char* text, size_t size, size_t bytes) noexcept nogil
cdef void* take_name(Names* names, const char* text, size_t size) noexcept nogil
