"""See long_names.pyx."""

from node.engine.core.table cimport Table

cdef enum:
    LONG_NAME_BYTES = 2 << 20  # the copies of a shorter name fit in the headroom of `can_allocate`
    NAME_COPIES = 7  # at one time, with the spare capacity of their buffers
    RESERVED_COPIES = NAME_COPIES + 2  # also the request that names the key


cdef void count_name(Table* table, size_t size, int sign) noexcept nogil
cdef void forget_names(Table* table) noexcept nogil
cdef size_t reserve_bytes() noexcept nogil
cdef void set_published_name(size_t size) noexcept nogil
cdef size_t event_reserve_bytes() noexcept nogil
