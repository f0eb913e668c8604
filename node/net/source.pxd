"""See source.pyx."""


cdef class Source:
    cdef int read(self) except -1 nogil
