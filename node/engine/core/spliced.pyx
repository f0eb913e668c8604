# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""A sequence of bytes whose long runs stay in their blobs (blob.pyx).

Short runs are copied into one buffer. A *splice* says where among them a long run belongs. Rewritten commands,
queued transactions and the propagation log are such sequences, so a long argument passes through them uncopied.
"""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.string cimport memcpy

from node.engine.core.blob cimport consume, lend_buffer, release_blob, shared_blob
from node.engine.core.buffer cimport KEPT_BYTES, close


cdef void add_splice(Buffer* splices, size_t at, Run run) noexcept nogil:
    cdef Splice splice = Splice(at, run)
    shared_blob(run.blob)
    append(splices, &splice, sizeof(Splice))


cdef void release_blobs(Spliced* spliced) noexcept nogil:
    cdef size_t number
    for number in range(spliced.splices.size // sizeof(Splice)):
        release_blob((<Splice*> spliced.splices.start)[number].run.blob)
    close(&spliced.splices)
    if spliced.lent != NULL:
        consume(&spliced.copied, spliced.copied.size, spliced.lent)
        spliced.lent = NULL


cdef void close_spliced(Spliced* spliced) noexcept nogil:
    clear_spliced(spliced)
    close(&spliced.copied)


cdef void lend_if_long(Spliced* spliced) noexcept nogil:
    """Lets readers refer to the copied bytes too, if they are many. Nothing may be appended until it is cleared."""
    if spliced.copied.size > KEPT_BYTES:
        spliced.lent = lend_buffer(&spliced.copied)


cdef void append_range(Spliced* target, const Spliced* source, size_t start, size_t end, size_t* passed) noexcept nogil:
    """Appends the copied bytes from `start` to `end`, with the splices among them and at both ends.

    `passed` counts the splices that earlier calls, for earlier ranges, have looked at.
    """
    cdef const Splice* splice
    while passed[0] < source.splices.size // sizeof(Splice) and (splice := <Splice*> source.splices.start + passed[0]).at <= end:
        passed[0] += 1
        if splice.at >= start:
            append_run(target, source.copied.start + start, splice.at - start, source.lent)
            append_run(target, splice.run.start, splice.run.size, splice.run.blob)
            start = splice.at
    append_run(target, source.copied.start + start, end - start, source.lent)


cdef void append_spliced(Spliced* target, const Spliced* source) noexcept nogil:
    cdef size_t passed = 0
    append_range(target, source, 0, source.copied.size, &passed)


cdef size_t spliced_bytes(const Spliced* spliced) noexcept nogil:
    cdef size_t index, total = 0
    for index in range(run_count(&spliced.splices)):
        total += run_at(spliced, index).size
    return total


cdef bytes joined(const Spliced* spliced):
    cdef bytes whole = PyBytes_FromStringAndSize(NULL, spliced_bytes(spliced))
    cdef char* at = whole
    cdef size_t index
    for index in range(run_count(&spliced.splices)):
        run = run_at(spliced, index)
        if run.size:
            memcpy(at, run.start, run.size)
            at += run.size
    return whole
