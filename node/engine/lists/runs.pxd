"""Runs: sequences of strings whose sizes are stored in a separate array. See runs.pyx."""

from libc.stdint cimport uint32_t
from libc.string cimport memcpy

cdef enum:
    LONG_SIZE = 255  # marks any size from 255 up
    LONG_BYTES = 4  # the real size then precedes the text


cdef struct Item:
    const char* text
    size_t size


cdef struct Run:
    const unsigned char* sizes  # a byte each
    size_t count
    const char* start  # of the first text
    const char* end


cdef struct Cut:  # a range of a run's strings to remove
    size_t position, count
    const char* start  # of their text
    const char* end


cdef inline size_t text_bytes(size_t size) noexcept nogil:
    """The bytes that a string of this size takes in the text area."""
    return size if size < LONG_SIZE else size + LONG_BYTES


cdef inline const char* read_text(unsigned char size, const char* at, Item* item) noexcept nogil:
    """Reads the string at `at`, whose size byte is `size`; returns where the next one starts."""
    cdef uint32_t long_size
    item.text, item.size = at, size
    if size == LONG_SIZE:
        memcpy(&long_size, at, LONG_BYTES)
        item.text, item.size = at + LONG_BYTES, long_size
    return item.text + item.size


cdef inline char* write_text(unsigned char* size_to, char* to, const Item* item) noexcept nogil:
    """Writes a string; returns where the next one goes."""
    cdef uint32_t long_size = <uint32_t> item.size
    if item.size < LONG_SIZE:
        size_to[0] = <unsigned char> item.size
    else:
        size_to[0] = LONG_SIZE
        memcpy(to, &long_size, LONG_BYTES)
        to += LONG_BYTES
    memcpy(to, item.text, item.size)
    return to + item.size


cdef inline const char* read_before(const Run* run, size_t position, const char* end, Item* item) noexcept nogil:
    """Reads the string at index `position`, which ends at `end`; returns where it starts."""
    cdef const char* at = end - run.sizes[position]
    if run.sizes[position] == LONG_SIZE:
        at = text_at(run, position)
    read_text(run.sizes[position], at, item)
    return at


cdef const char* text_at(const Run* run, size_t position) noexcept nogil
cdef const char* find_equal(const Run* run, size_t* position, const char* at, const Item* wanted) noexcept nogil
cdef size_t count_equal(const Run* run, const Item* wanted) noexcept nogil
cdef char* write_without(
    const Run* run, const Item* unwanted, size_t skip, size_t count, unsigned char* sizes_to, char* to
) noexcept nogil
cdef Cut cut_of(const Run* run, size_t position, size_t count) noexcept nogil
cdef size_t spliced_text(const Run* run, const Cut* cut, const Item* item) noexcept nogil
cdef void write_spliced(
    const Run* run, const Cut* cut, const Item* item, unsigned char* sizes_to, char* to
) noexcept nogil
