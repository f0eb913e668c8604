"""The checksum of RDB files: see crc64.pyx."""

from libc.stdint cimport uint64_t


cdef uint64_t sum_of(const unsigned char* data, size_t size, uint64_t crc) noexcept nogil
