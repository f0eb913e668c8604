"""The XXH3 hash: see xxh3.pyx."""

from libc.stdint cimport uint64_t


cdef struct Hash128:  # the library's XXH128_hash_t
    uint64_t low
    uint64_t high


cdef uint64_t (*xxh3_64)(const void* data, size_t size) noexcept nogil
cdef Hash128 (*xxh3_128)(const void* data, size_t size) noexcept nogil
