"""See unit_time.pyx."""

from node.base.clock cimport timespec

cdef void freeze_time() noexcept nogil
cpdef void thaw_time() noexcept nogil
cdef timespec shown_time() noexcept nogil
