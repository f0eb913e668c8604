"""Writes JSON text: see writing.pyx."""

from node.engine.json.items cimport DEPTH_MAX, Children, Item, Span
from node.engine.json.piles cimport Pile, open_pile


cdef struct Layout:
    Span indent, newline, space


cdef struct Writer:  # the caller closes `text`
    Pile text
    size_t bytes_max  # 0: writing never fails
    const Layout* layout  # NULL: compact
    int level
    bint has_failed  # the text is too long for `bytes_max` or for the memory, and is incomplete


cdef struct TextWalk:  # the progress of writing an item in pieces
    Children[DEPTH_MAX + 1] containers  # the open ones
    int depth
    bint is_first  # the innermost has had no child yet
    Span string  # the rest of an open string, or NULL
    Item item  # to write next, if `has_item`; an open string is then its name
    bint has_item


cdef inline void open_text_walk(TextWalk* walk, Item item) noexcept nogil:
    walk.depth, walk.string, walk.item, walk.has_item = 0, Span(NULL, 0), item, True


cdef inline void open_writer(Writer* writer, size_t bytes_max) noexcept nogil:
    open_pile(&writer.text)
    writer.bytes_max, writer.layout, writer.level, writer.has_failed = bytes_max, NULL, 0, False


cdef void write_item(Writer* writer, Item item) noexcept nogil
cdef bint write_piece(Writer* writer, TextWalk* walk, size_t size) noexcept nogil
cdef void write_opening(Writer* writer, char bracket) noexcept nogil
cdef void write_separator(Writer* writer, bint is_first) noexcept nogil
cdef void write_name(Writer* writer, Span name) noexcept nogil
cdef void write_closing(Writer* writer, char bracket, bint is_empty) noexcept nogil
