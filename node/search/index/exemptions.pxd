"""See exemptions.pyx."""

cdef void count_index_exempt(Py_ssize_t change_bytes) noexcept nogil
