"""LZF in C. `node.formats.rdb.lzf` describes the format, and its compressor produces the same bytes."""

cdef enum:
    MIN_LENGTH = 21  # shorter strings are not compressed
    EXPANSION_MAX = 88  # most output bytes per compressed byte

cdef size_t pack(const unsigned char* data, size_t size, unsigned char* out) noexcept nogil
cdef size_t pack_piece(const unsigned char* data, size_t size, unsigned char* out) noexcept nogil
cdef bint unpack(const unsigned char* data, size_t size, unsigned char* out, size_t length) noexcept nogil
