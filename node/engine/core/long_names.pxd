"""See long_names.pyx."""

from node.base.free_memory cimport can_allocate
from node.engine.core.table cimport Table

cdef enum:
    LONG_NAME_BYTES = 2 << 20  # the copies of a shorter name fit in the headroom of `can_allocate`
    NAME_COPIES = 7  # at one time, with the spare capacity of their buffers
    RESERVED_COPIES = NAME_COPIES + 2  # also the request that names the key


cdef void count_name(Table* table, size_t size, int sign) noexcept nogil
cdef void forget_names(Table* table) noexcept nogil
cdef size_t reserve_bytes() noexcept nogil


cdef inline bint can_copy(size_t size, size_t copies) noexcept nogil:
    """Whether there is memory for copies of a name, or of a message with names."""
    return size < LONG_NAME_BYTES or can_allocate(copies * size)
