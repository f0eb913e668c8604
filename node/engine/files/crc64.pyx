# cython: language_level=3, boundscheck=False, wraparound=False
"""The checksum of RDB files and DUMP payloads (`node.formats.rdb.crc64`), eight bytes at a time.

Eight tables give a byte's effect on the checksum, one for each position in a group of eight bytes. The CRC is
linear, so eight lookups cover a group. Long input is folded to 64 bytes first: `node/engine/files/folding.h`.
"""

from cpython.buffer cimport PyBUF_SIMPLE, PyBuffer_Release, PyObject_GetBuffer
from libc.stdint cimport uint64_t


cdef extern from "folding.h" nogil:
    enum:
        FOLDED_BYTES "SHOAL_FOLDED_BYTES"
    bint can_fold "shoal_can_fold"()
    void fold "shoal_fold"(const unsigned char* data, size_t blocks, uint64_t crc, const uint64_t* powers, unsigned char* folded)

cdef uint64_t _POLYNOMIAL = 0x95AC9329AC4BC9B5  # Jones', its bits reflected
cdef uint64_t[8][256] _TABLES
cdef uint64_t[2] _POWERS
cdef bint _folds = can_fold()


cdef uint64_t _power(int exponent) noexcept:
    """The remainder of a power of x."""
    cdef uint64_t power = <uint64_t> 1 << 63
    cdef int _
    for _ in range(exponent):
        power = power >> 1 ^ (_POLYNOMIAL if power & 1 else 0)
    return power


def _fill():
    cdef uint64_t crc
    cdef int byte, row, _
    for byte in range(256):
        crc = byte
        for _ in range(8):
            crc = crc >> 1 ^ (_POLYNOMIAL if crc & 1 else 0)
        _TABLES[0][byte] = crc
    for row in range(1, 8):
        for byte in range(256):
            crc = _TABLES[row - 1][byte]
            _TABLES[row][byte] = crc >> 8 ^ _TABLES[0][crc & 255]
    _POWERS[0], _POWERS[1] = _power(8 * FOLDED_BYTES + 63), _power(8 * FOLDED_BYTES - 1)


_fill()


cdef uint64_t sum_of(const unsigned char* data, size_t size, uint64_t crc) noexcept nogil:
    cdef const unsigned char* end = data + size
    cdef unsigned char[64] folded
    if _folds and size >= 2 * FOLDED_BYTES:
        fold(data, size // FOLDED_BYTES, crc, _POWERS, folded)
        crc = sum_of(folded, FOLDED_BYTES, 0)
        data = end - size % FOLDED_BYTES
    while end - data >= 8:
        crc = (
            _TABLES[7][(crc ^ data[0]) & 255]
            ^ _TABLES[6][(crc >> 8 ^ data[1]) & 255]
            ^ _TABLES[5][(crc >> 16 ^ data[2]) & 255]
            ^ _TABLES[4][(crc >> 24 ^ data[3]) & 255]
            ^ _TABLES[3][(crc >> 32 ^ data[4]) & 255]
            ^ _TABLES[2][(crc >> 40 ^ data[5]) & 255]
            ^ _TABLES[1][(crc >> 48 ^ data[6]) & 255]
            ^ _TABLES[0][(crc >> 56 ^ data[7]) & 255]
        )
        data += 8
    while data < end:
        crc = crc >> 8 ^ _TABLES[0][(crc ^ data[0]) & 255]
        data += 1
    return crc


def crc64(data, uint64_t crc=0):
    """As `node.formats.rdb.crc64.crc64`."""
    cdef Py_buffer view
    PyObject_GetBuffer(data, &view, PyBUF_SIMPLE)
    crc = sum_of(<const unsigned char*> view.buf, view.len, crc)
    PyBuffer_Release(&view)
    return crc
