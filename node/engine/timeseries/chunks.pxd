"""Consecutive samples of a series: see chunks.pyx."""

from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t

cdef enum:
    SAMPLE_BITS = 128  # in a plain chunk
    COMPRESSED_BYTES_MAX = 1 << 16  # of a stream, whatever CHUNK_SIZE is
    SAMPLES_MAX = 1 << 16  # as in the largest plain chunk: decoding one must fit in the headroom of a full node


cdef struct Sample:
    int64_t time  # never negative
    double value


cdef struct Tail:  # what the next sample is encoded against
    int64_t time
    uint64_t step
    uint64_t value  # its bits
    int leading, trailing  # the zeros around the window


cdef struct Chunk:  # followed by its stream; never empty
    Sample first
    Tail tail
    uint32_t count
    uint32_t bits  # of the stream
    uint32_t size  # the bytes that the stream may reach
    uint32_t capacity  # the bytes that are allocated for it
    bint is_plain


cdef inline uint8_t* stream_of(const Chunk* chunk) noexcept nogil:
    return <uint8_t*> (chunk + 1)


cdef uint64_t bits_of(double value) noexcept nogil
cdef double double_from(uint64_t bits) noexcept nogil
cdef Chunk* new_chunk(Sample first, size_t size, bint is_plain) noexcept nogil
cdef bint append_sample(Chunk** chunk, Sample sample) noexcept nogil
cdef bint append_like(Chunk** chunk, Sample sample, const Chunk* model, size_t* bit, Tail* tail) noexcept nogil
cdef size_t read_samples(const Chunk* chunk, int64_t high, Sample* samples) noexcept nogil
cdef Chunk* fitted(Chunk* chunk) noexcept nogil
cdef Chunk* next_part(const Chunk* whole, size_t* bit, Tail* tail) noexcept nogil
cdef size_t chunk_memory(const Chunk* chunk) noexcept nogil
cdef Chunk* checked_chunk(const Chunk* head, const char* stream) noexcept nogil
