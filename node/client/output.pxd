"""See output.pyx."""

from libc.stdint cimport uint64_t

from node.engine.core.blob cimport Blob

cdef enum:
    CHUNK_BYTES_MAX = 131072
    UNREAD_BYTES = 1 << 18  # a client with more output is closed when memory runs out


cdef extern from "<sys/uio.h>" nogil:
    struct iovec:
        void* iov_base
        size_t iov_len


cdef struct Chunk:
    Chunk* next
    size_t start, end, capacity
    char* data  # after the chunk, or in its blob
    Blob* blob  # or NULL


cdef struct Output:  # all zeros: empty
    Chunk* first
    Chunk* last
    size_t size
    size_t shared_bytes  # of those, in blobs
    uint64_t consumed  # since the beginning


cdef struct OutputCursor:  # one of several readers of a queue
    uint64_t position  # counted like `consumed`
    const Chunk* chunk  # has the byte before it; NULL: not known
    size_t at  # the position in that chunk


cdef void append_output(Output* output, const char* data, size_t size) noexcept nogil
cdef void share_output(Output* output, const char* data, size_t size, Blob* blob) noexcept nogil
cdef int view_output(const Output* output, size_t offset, iovec* parts, int most) noexcept nogil
cdef void move_output(Output* source, Output* target, size_t size) noexcept nogil
cdef void prepend_output(Output* output, const char* data, size_t size) noexcept nogil
cdef size_t copy_output(const Output* source, OutputCursor* cursor, Output* target, size_t most) noexcept nogil
cdef bytes output_as_bytes(const Output* output)
cdef size_t count_chunks(const Output* output) noexcept nogil
