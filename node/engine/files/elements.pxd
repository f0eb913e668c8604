"""Reads a collection's strings from a file, in any encoding: see elements.pyx."""

from libc.stdint cimport uint64_t

from node.engine.files.listpacks cimport Text, next_entry
from node.engine.core.buffer cimport Buffer
from node.engine.files.reading cimport Input, read_string, reply_error

cdef enum:
    # Encodings
    ONE_BY_ONE = 0  # preceded by their count
    LISTPACK = 1  # packed into one string
    ZIPLIST = 2
    ZIPMAP = 3


cdef struct Elements:
    int form
    uint64_t count  # total number of strings according to the file, or NOT_TOLD
    uint64_t number  # how many were read so far
    # For a packed collection
    const char* start
    const char* at
    const char* end
    size_t before  # size of the previous entry, in a ziplist


cdef uint64_t UNKNOWN_COUNT


cdef bint open_elements(Elements* elements, Input* data, int form, int width, Buffer* capacity) noexcept nogil
cdef void rewind(Elements* elements) noexcept nogil
ctypedef bint (*AreComplete)(Input* data, int code, uint64_t count) noexcept nogil

cdef uint64_t step_length(Input* data, int code, uint64_t most, AreComplete has_all) noexcept nogil
cdef bint are_complete(Input* data, uint64_t count, int strings, size_t size) noexcept nogil
cdef bint next_packed(Elements* elements, Input* data, Text* text) noexcept nogil


cdef inline bint next_element(Elements* elements, Input* data, Buffer* capacity, Text* text) noexcept nogil:
    """Reads the next string, decompressed into `capacity` if needed. False at the end or on error (`data`)."""
    if elements.form == ONE_BY_ONE:
        if elements.number == elements.count:
            return False
        elements.number += 1
        return read_string(data, capacity, text)
    if elements.form == LISTPACK and elements.at < elements.end and elements.number != elements.count:
        elements.number += 1
        elements.at = next_entry(elements.at, elements.end, text)
        return elements.at != NULL or reply_error(data, b"a corrupt listpack entry")
    return next_packed(elements, data, text)


cdef void expect_elements(Buffer* seen, size_t count) noexcept nogil
cdef bint is_new(Buffer* seen, const char* text, size_t size) noexcept nogil
