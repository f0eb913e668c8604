"""Writes JSON text: see writing.pyx."""

from node.engine.json.items cimport Item, Span
from node.engine.json.piles cimport Pile, open_pile


cdef struct Layout:
    Span indent, newline, space


cdef struct Writer:  # the caller closes `text`
    Pile text
    size_t bytes_max  # 0: writing never fails
    const Layout* layout  # NULL: compact
    int level
    bint has_failed  # the text is too long for `bytes_max` or for the memory, and is incomplete


cdef inline void open_writer(Writer* writer, size_t bytes_max) noexcept nogil:
    open_pile(&writer.text)
    writer.bytes_max, writer.layout, writer.level, writer.has_failed = bytes_max, NULL, 0, False


cdef void write_item(Writer* writer, Item item) noexcept nogil
cdef void write_opening(Writer* writer, char bracket) noexcept nogil
cdef void write_separator(Writer* writer, bint is_first) noexcept nogil
cdef void write_name(Writer* writer, Span name) noexcept nogil
cdef void write_closing(Writer* writer, char bracket, bint is_empty) noexcept nogil
