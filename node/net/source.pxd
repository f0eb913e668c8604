"""See source.pyx."""


cdef class CompiledSource:
    cdef int read(self) except -1 nogil
