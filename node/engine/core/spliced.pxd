"""See spliced.pyx."""

from node.engine.core.blob cimport SHARED_BYTES_MIN, Blob, is_in_blob
from node.engine.core.buffer cimport Buffer, append, clear


cdef struct Run:
    const char* start
    size_t size
    Blob* blob  # has these bytes, or is NULL


cdef struct Splice:
    size_t at  # its offset among the copied bytes
    Run run


cdef struct Spliced:  # all zeros: empty
    Buffer copied
    Buffer splices  # each owns its blob
    Blob* lent  # has the copied bytes: see `lend_if_long`


cdef void add_splice(Buffer* splices, size_t at, Run run) noexcept nogil
cdef void release_blobs(Spliced* spliced) noexcept nogil
cdef void close_spliced(Spliced* spliced) noexcept nogil
cdef void lend_if_long(Spliced* spliced) noexcept nogil
cdef void append_range(Spliced* target, const Spliced* source, size_t start, size_t end, size_t* passed) noexcept nogil
cdef void append_spliced(Spliced* target, const Spliced* source) noexcept nogil
cdef size_t spliced_bytes(const Spliced* spliced) noexcept nogil
cdef bytes joined(const Spliced* spliced)


cdef inline bint is_empty(const Spliced* spliced) noexcept nogil:
    return not spliced.copied.size and not spliced.splices.size


cdef inline size_t run_count(const Buffer* splices) noexcept nogil:
    return 2 * (splices.size // sizeof(Splice)) + 1


cdef inline Run run_among(Run copied, const Buffer* splices, size_t index) noexcept nogil:
    """Copied runs, which may be empty, and splices take turns. The first and the last run are copied."""
    cdef const Splice* each = <const Splice*> splices.start
    cdef size_t at = index // 2, start = each[at - 1].at if at else 0
    if index % 2:
        return each[at].run
    return Run(copied.start + start, (each[at].at if index + 1 < run_count(splices) else copied.size) - start, copied.blob)


cdef inline Run run_at(const Spliced* spliced, size_t index) noexcept nogil:
    return run_among(Run(spliced.copied.start, spliced.copied.size, spliced.lent), &spliced.splices, index)


cdef inline void append_run(Spliced* spliced, const char* data, size_t size, Blob* blob) noexcept nogil:
    """Refers to the bytes if they are many and in `blob`, which may be NULL; otherwise copies them."""
    if size >= SHARED_BYTES_MIN and is_in_blob(blob, data):
        add_splice(&spliced.splices, spliced.copied.size, Run(data, size, blob))
    elif size:
        append(&spliced.copied, data, size)


cdef inline void clear_spliced(Spliced* spliced) noexcept nogil:
    if spliced.splices.size or spliced.lent != NULL:
        release_blobs(spliced)
    clear(&spliced.copied)
