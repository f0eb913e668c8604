"""See name_lists.pyx."""

from libc.stdint cimport uint64_t

cdef enum:
    NAMES_MAX = 512  # in one list
    NAMES_BYTES_MAX = 8192
    BUCKET_BITS = 11


cdef struct Name:
    const char* item  # see items.pxd
    uint64_t hashed


cdef struct NameList:
    size_t count
    size_t size  # of the items
    Name[NAMES_MAX] names


cdef inline size_t bucket_of(uint64_t hashed) noexcept nogil:
    return hashed >> (64 - BUCKET_BITS)


cdef void write_names(char* to, const NameList* listed) noexcept nogil
cdef const NameList* learn(const NameList* listed, uint64_t identity, size_t score_min, bint is_loaded) noexcept nogil
cdef void forget_unions() noexcept nogil
