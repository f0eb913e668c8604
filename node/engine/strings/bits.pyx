# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Strings as arrays of bits. The loops are branch-free, so the compiler vectorises them."""

from libc.stdint cimport int64_t, uint8_t, uint64_t
from libc.string cimport memcpy, memset


cdef extern from "../core/processor.h":
    pass  # included by bits.h

cdef extern from "bits.h" nogil:
    uint64_t (*shoal_count)(const uint8_t* data, size_t size)


cdef inline int64_t _ones(unsigned char byte) noexcept nogil:
    return <int64_t> shoal_count(&byte, 1)


cdef int64_t count_bits(const unsigned char* data, int64_t start, int64_t stop) noexcept nogil:
    """Counts the set bits from `start` up to `stop` (exclusive). The range must lie within the string."""
    cdef int64_t first = start >> 3, last = (stop + 7) >> 3
    if start >= stop:
        return 0
    return (
        <int64_t> shoal_count(data + first, last - first)
        - _ones(<unsigned char> (data[first] >> (8 - (start & 7))))
        - _ones(<unsigned char> (data[last - 1] & ((1 << (-stop & 7)) - 1)))
    )


cdef int64_t find_bit(const unsigned char* data, bint bit, int64_t start, int64_t stop) noexcept nogil:
    """The first bit equal to `bit` from `start` up to `stop`, or -1. The range must lie within the string."""
    cdef int64_t at = start >> 3, last = (stop + 7) >> 3, position
    cdef unsigned int flip = 0 if bit else 0xFF, candidates
    cdef uint64_t boring = 0 if bit else ~<uint64_t> 0
    cdef uint64_t[4] argv
    if start >= stop:
        return -1
    candidates = (data[at] ^ flip) & (0xFF >> (start & 7))
    if not candidates:
        at += 1
        while at + 32 <= last:
            memcpy(argv, data + at, 32)
            if (argv[0] ^ boring) | (argv[1] ^ boring) | (argv[2] ^ boring) | (argv[3] ^ boring):
                break
            at += 32
        while at < last and data[at] == (flip & 0xFF):
            at += 1
        if at == last:
            return -1
        candidates = data[at] ^ flip
    position = at * 8
    while not candidates & 0x80:
        candidates <<= 1
        position += 1
    return position if position < stop else -1


cdef void combine(
    unsigned char* out, const unsigned char* one, size_t one_size, const unsigned char* other, size_t other_size, size_t size,
    char operation
) noexcept nogil:
    """Combines `size` bytes of two strings, which count as padded with zeros. `operation` is `A`, `O`, `X`,
    or `D` for bits set only in `one`. `out` may be `one`.
    """
    cdef size_t at, both = min(size, min(one_size, other_size)), end = min(size, max(one_size, other_size))
    if operation == c"A":
        for at in range(both):
            out[at] = one[at] & other[at]
        end = both
    elif operation == c"D":
        for at in range(both):
            out[at] = one[at] & ~other[at]
        end = min(size, one_size)
    elif operation == c"O":
        for at in range(both):
            out[at] = one[at] | other[at]
    else:
        for at in range(both):
            out[at] = one[at] ^ other[at]
    if end > both and (one_size <= both or one != out):
        memcpy(out + both, (one if one_size > both else other) + both, end - both)
    memset(out + end, 0, size - end)
