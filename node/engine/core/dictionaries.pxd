"""LZ4 with dictionaries, for compressed strings: see dictionaries.pyx."""

from libc.stdint cimport uint16_t, uint32_t
from libc.string cimport memcpy

from node.engine.core.buffer cimport Buffer

cdef enum:
    COMPRESSED = 4 | 64  # OTHER and a TYPE (records.pxd); the value is a `Head` and an LZ4 block
    PLAIN_BYTES_MIN = 64
    PLAIN_BYTES_MAX = 128 << 10
    THOROUGH_BYTES_MAX = 32 << 10  # a longer string would stall the node, so it gets LZ4's fast mode and no dictionary
    COMPRESSED_BYTES_MAX = PLAIN_BYTES_MAX + 1024  # with the head, for input that does not shrink
    DICTIONARY_BYTES = 65536  # LZ4 looks no further back
    NUMBERS = 1024  # of dictionaries

ctypedef uint32_t Head  # the string's length times NUMBERS, plus its dictionary's number


cdef struct Dictionary:
    Buffer text
    void* index  # of the text, for the compressor; NULL once the dictionary is retired
    uint16_t number


cdef inline Head head_at(const char* value) noexcept nogil:
    cdef Head head
    memcpy(&head, value, sizeof(Head))
    return head


cdef inline size_t plain_bytes(const char* value) noexcept nogil:
    return head_at(value) // NUMBERS


cdef inline int dictionary_number(const char* value) noexcept nogil:
    """0: none."""
    return head_at(value) % NUMBERS


cdef void add_sample(Buffer* samples, const char* text, size_t size) noexcept nogil
cdef Dictionary* new_dictionary(Buffer* samples) noexcept nogil
cdef void retire(Dictionary* dictionary) noexcept nogil
cdef void count_compressed(const char* value, size_t size, int change) noexcept nogil
cdef size_t compress(const Dictionary* dictionary, const char* text, size_t size, size_t most, const char** value) noexcept nogil
cdef const char* decompress(const char* value, size_t size) noexcept nogil
