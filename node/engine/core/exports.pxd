"""See exports.pyx."""

cdef void* exported(module, bytes name) except NULL
