# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Bounds the steps in which a big value is saved, in time and in bytes.

A type asks `ends_step` before each element, and writes strings with `save_string`. A long string is only recorded, and
ends the step. `save_value` then sets aside the output that follows it, and writes both in steps of its own before it
calls the type again. So no type has to stop in the middle of an element.

The value must neither change nor move between steps. It may be read, and any thread may take the next step.
"""

from libc.string cimport memset

from node.engine.core.buffer cimport Buffer, append, close, exempt_buffer, reserve
from node.engine.core.memory cimport allocate, free
from node.engine.files.codes cimport LZF
from node.engine.files.lzf cimport pack_piece
from node.engine.files.writing cimport COMPRESS_BYTES_MAX, write_length

cdef enum:
    GAIN_BYTES_MIN = 16  # compression must save more than its header takes


cdef struct LongString:
    size_t offset  # where it belongs in the output of the type's step
    const char* start
    size_t size
    bint needs_packing  # its length is not written yet


cdef struct Deferred:
    Buffer strings  # of LongString
    Buffer rest  # the step's output from the first string on
    size_t index, done_bytes  # the current string, and how much of it is compressed or written
    Buffer packed
    int code  # the results of the type's step
    bint goes_on


cdef void _defer(Saving* to, const char* text, size_t size, bint needs_packing) noexcept nogil:
    cdef LongString string = LongString(to.out.size, text, size, needs_packing)
    if to.deferred == NULL:
        to.deferred = memset(allocate(sizeof(Deferred)), 0, sizeof(Deferred))
        exempt_buffer(&(<Deferred*> to.deferred).rest)
        exempt_buffer(&(<Deferred*> to.deferred).packed)
    append(&(<Deferred*> to.deferred).strings, &string, sizeof(string))
    to.work += STEP_BYTES


cdef void defer_string(Saving* to, const char* text, size_t size) noexcept nogil:
    cdef bint needs_packing = to.compresses and size <= COMPRESS_BYTES_MAX
    if not needs_packing:
        write_length(&to.out, size)
    _defer(to, text, size, needs_packing)


cdef void save_bytes(Saving* to, const char* data, size_t size) noexcept nogil:
    """Like `save_string`, without a length or compression."""
    if size > LONG_BYTES and to.in_steps:
        _defer(to, data, size, False)
    else:
        to.work += size
        append(&to.out, data, size)


cdef void begin_deferred(Saving* to, int code) noexcept nogil:
    """Ends a type's step that has deferred strings."""
    cdef Deferred* deferred = <Deferred*> to.deferred
    cdef size_t offset = (<LongString*> deferred.strings.start).offset
    append(&deferred.rest, reserve(&to.out, 0) - (to.out.size - offset), to.out.size - offset)
    deferred.code, deferred.goes_on = code, to.goes_on
    to.out.size, to.goes_on = offset, True


cdef int write_deferred(Saving* to) noexcept nogil:
    """Compresses or writes the next piece of a deferred string, and returns the value's type code."""
    cdef Deferred* deferred = <Deferred*> to.deferred
    cdef LongString* string = <LongString*> deferred.strings.start + deferred.index
    cdef const char* piece = string.start + deferred.done_bytes
    cdef size_t size = min(string.size - deferred.done_bytes, <size_t> STEP_BYTES)
    cdef int code = deferred.code
    deferred.done_bytes += size
    to.work += size
    if string.needs_packing:
        deferred.packed.size += pack_piece(<const unsigned char*> piece, size, <unsigned char*> reserve(&deferred.packed, 2 * size))
    else:
        append(&to.out, piece, size)
    if deferred.done_bytes == string.size:
        deferred.done_bytes = 0
        if string.needs_packing:
            _end_packing(&to.out, string, &deferred.packed)
        else:
            _end_string(to, deferred)
    return code


cdef void _end_packing(Buffer* out, LongString* string, const Buffer* packed) noexcept nogil:
    """Writes the header of the string's shorter form, and makes that form the one to write."""
    cdef size_t size = string.size
    cdef char mark = <char> LZF
    if packed.size + GAIN_BYTES_MIN <= size:
        append(out, &mark, 1)
        write_length(out, packed.size)
        string.start, string.size = packed.start, packed.size
    write_length(out, size)
    string.needs_packing = False


cdef void _end_string(Saving* to, Deferred* deferred) noexcept nogil:
    """Writes the output that lies between the current string and the next."""
    cdef const LongString* strings = <const LongString*> deferred.strings.start
    cdef size_t start = strings[deferred.index].offset - strings[0].offset
    deferred.index += 1
    deferred.packed.size = 0
    cdef bint is_last = deferred.index * sizeof(LongString) == deferred.strings.size
    cdef size_t end = deferred.rest.size if is_last else strings[deferred.index].offset - strings[0].offset
    append(&to.out, deferred.rest.start + start, end - start)
    if is_last:
        to.goes_on = deferred.goes_on
        close_deferred(to)


cdef void close_deferred(Saving* to) noexcept nogil:
    cdef Deferred* deferred = <Deferred*> to.deferred
    if deferred != NULL:
        close(&deferred.strings)
        close(&deferred.rest)
        close(&deferred.packed)
        free(deferred)
        to.deferred = NULL
