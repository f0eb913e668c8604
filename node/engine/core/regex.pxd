"""Regular expressions: see regex.pyx."""

from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t

from node.engine.core.buffer cimport Buffer

cdef enum:
    REGEX_BYTES_MAX = 2048
    BYTES_AND_END = 257


cdef struct Regex:  # the caller closes it
    Buffer nodes  # the pattern's syntax tree
    Buffer steps  # the NFA
    Buffer sets  # of bytes
    Buffer states  # DFA states built so far: each has its NFA steps and a transition for each byte
    Buffer state_steps  # the steps of these states
    Buffer marks  # for each step, when it was last reached
    uint32_t first, visit, emitted
    bint has_references  # the pattern has back references, and must not be used for matching


cdef const char* open_regex(Regex* regex, const char* pattern, size_t size, bint nocase) noexcept nogil
cdef bint regex_finds(Regex* regex, const char* text, size_t size) noexcept nogil
cdef void close_regex(Regex* regex) noexcept nogil
