"""MurmurHash2 and MurmurHash64A by Austin Appleby (public domain), for formats that prescribe them."""

from libc.stdint cimport uint32_t, uint64_t
from libc.string cimport memcpy


cdef inline uint64_t _tail(const char* text, size_t size) noexcept nogil:
    """Fewer than eight bytes as a little-endian number."""
    cdef uint64_t block = 0
    while size:
        size -= 1
        block = block << 8 | <unsigned char> text[size]
    return block


cdef inline uint64_t murmur64(const char* text, size_t size, uint64_t seed) noexcept nogil:
    cdef uint64_t multiplier = 0xC6A4A7935BD1E995ULL
    cdef uint64_t hashed = seed ^ (size * multiplier), block
    while size >= 8:
        memcpy(&block, text, 8)
        block *= multiplier
        hashed = (hashed ^ (block ^ (block >> 47)) * multiplier) * multiplier
        text += 8
        size -= 8
    if size:
        hashed = (hashed ^ _tail(text, size)) * multiplier
    hashed = (hashed ^ (hashed >> 47)) * multiplier
    return hashed ^ (hashed >> 47)


cdef inline uint32_t murmur32(const char* text, size_t size, uint32_t seed) noexcept nogil:
    cdef uint32_t multiplier = 0x5BD1E995
    cdef uint32_t hashed = seed ^ <uint32_t> size, block
    while size >= 4:
        memcpy(&block, text, 4)
        block *= multiplier
        hashed = hashed * multiplier ^ (block ^ (block >> 24)) * multiplier
        text += 4
        size -= 4
    if size:
        hashed = (hashed ^ <uint32_t> _tail(text, size)) * multiplier
    hashed = (hashed ^ (hashed >> 13)) * multiplier
    return hashed ^ (hashed >> 15)
