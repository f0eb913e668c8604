"""See patterns.pyx."""


cdef class Patterns:
    cdef dict _heads, _tails  # text → patterns
    cdef dict _head_lengths, _tail_lengths  # length → how many texts

    cpdef list match(self, bytes channel)
