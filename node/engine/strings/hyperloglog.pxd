"""Counting distinct strings within one command: see hyperloglog.pyx. `ranks` has a byte for each register."""

from libc.stdint cimport int64_t

cdef enum:
    REGISTERS = 16384


cdef void note_element(unsigned char* ranks, const char* text, size_t size) noexcept nogil
cdef int64_t estimate_all(const unsigned char* ranks) noexcept nogil
