# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Writes items as JSON text. Only quotes, backslashes and control characters are escaped."""

from libc.string cimport memcpy, strchr

from node.engine.json.items cimport (
    ARRAY, BIG_ARRAY, FALSE_TAG, LONG_STRING, RUN_CHILDREN_MAX, SHORT_STRING, TRUE_TAG, WIDTH, Children, is_big_tag, next_child,
    open_children, text_in,
)
from node.engine.json.numbers cimport NUMBER_BYTES_MAX, NUMBER_ROOM_BYTES, write_number, write_packed
from node.engine.json.piles cimport Pile, grow_pile, try_to_grow
from node.engine.json.strings cimport behind_plain

cdef enum:
    CHILD_BYTES_MAX = 2 * SHORT_STRING + NUMBER_ROOM_BYTES  # of a short name and a short value, with their punctuation

cdef const char* ESCAPED_LETTERS = b'"\\\b\f\n\r\t'
cdef const char* ESCAPES = b'"\\bfnrt'
cdef const char* HEX_DIGITS = b"0123456789abcdef"


cdef bint _grow(Writer* writer, size_t more) noexcept nogil:
    if not writer.bytes_max:
        grow_pile(&writer.text, more)
    elif writer.has_failed or writer.text.size + more > writer.bytes_max or not try_to_grow(&writer.text, more):
        writer.has_failed = True
    return not writer.has_failed


cdef inline bint _fits(Writer* writer, size_t more) noexcept nogil:
    return writer.text.size + more <= writer.text.capacity or _grow(writer, more)


cdef inline void _write(Writer* writer, const char* text, size_t size) noexcept nogil:
    if _fits(writer, size):
        writer.text.size += size
        memcpy(writer.text.start + writer.text.size - size, text, size)


cdef inline void _write_escaped(Writer* writer, Span text) noexcept nogil:
    cdef const char* at = text.start
    cdef const char* end = at + text.size
    cdef const char* special
    cdef char[6] escape
    while not writer.has_failed:
        special = behind_plain(at, end, False)
        _write(writer, at, special - at)
        if special == end:
            break
        memcpy(escape, b"\\u00", 4)
        escape[4], escape[5] = HEX_DIGITS[special[0] >> 4], HEX_DIGITS[special[0] & 15]
        if special[0] and (at := strchr(ESCAPED_LETTERS, special[0])) != NULL:
            escape[1] = ESCAPES[at - ESCAPED_LETTERS]
        _write(writer, escape, 6 if escape[1] == c"u" else 2)
        at = special + 1


cdef void _write_string(Writer* writer, Span text) noexcept nogil:
    _write(writer, b'"', 1)
    _write_escaped(writer, text)
    _write(writer, b'"', 1)


cdef void _break_line(Writer* writer) noexcept nogil:
    cdef int level = writer.level
    _write(writer, writer.layout.newline.start, writer.layout.newline.size)
    while level:
        _write(writer, writer.layout.indent.start, writer.layout.indent.size)
        level -= 1


cdef void write_opening(Writer* writer, char bracket) noexcept nogil:
    _write(writer, &bracket, 1)
    writer.level += 1


cdef void write_separator(Writer* writer, bint is_first) noexcept nogil:
    """Precedes each child."""
    if not is_first:
        _write(writer, b",", 1)
    if writer.layout != NULL:
        _break_line(writer)


cdef void write_name(Writer* writer, Span name) noexcept nogil:
    _write_string(writer, name)
    _write(writer, b":", 1)
    if writer.layout != NULL:
        _write(writer, writer.layout.space.start, writer.layout.space.size)


cdef void write_closing(Writer* writer, char bracket, bint is_empty) noexcept nogil:
    writer.level -= 1
    if writer.layout != NULL and not is_empty:
        _break_line(writer)
    _write(writer, &bracket, 1)


cdef inline bint _is_short(Item item) noexcept nogil:
    return item.tag >= SHORT_STRING or item.tag < BIG_ARRAY


cdef inline char* _put_short_string(char* to, Item item, const char* readable_end) noexcept nogil:
    cdef size_t size = item.tag - SHORT_STRING
    to[0] = c'"'
    if size <= 16 and readable_end - item.at >= 16:  # a copy of fixed size needs no call
        memcpy(to + 1, item.at, 16)
    else:
        memcpy(to + 1, item.at, size)
    to[size + 1] = c'"'
    return to + size + 2


cdef inline char* _put_short(char* to, Item item, const char* readable_end) noexcept nogil:
    if item.tag >= SHORT_STRING:
        return _put_short_string(to, item, readable_end)
    if item.tag & WIDTH:
        return write_number(to, item)
    if item.tag == FALSE_TAG:
        return <char*> memcpy(to, b"false", 5) + 5
    return <char*> memcpy(to, <const char*> b"true" if item.tag == TRUE_TAG else <const char*> b"null", 4) + 4


cdef inline void _write_rest_of_run(Writer* writer, Children* packed) noexcept nogil:
    cdef Pile* text = &writer.text
    if _fits(writer, min(packed.end - packed.at, <Py_ssize_t> RUN_CHILDREN_MAX) * NUMBER_BYTES_MAX + NUMBER_ROOM_BYTES):
        text.size = write_packed(text.start + text.size, packed.at, packed.end, packed.packing) - text.start
        packed.at = packed.end


cdef void _write_container(Writer* writer, Item container) noexcept nogil:
    cdef Children children
    cdef Item name, child
    cdef bint is_first = True
    cdef char* to
    open_children(&children, container)
    write_opening(writer, c"{" if children.is_object else c"[")
    while not writer.has_failed and next_child(&children, &name, &child) and _fits(writer, CHILD_BYTES_MAX):
        if writer.layout != NULL or (children.is_object and name.tag < SHORT_STRING):
            write_separator(writer, is_first)
            if children.is_object:
                write_name(writer, text_in(name))
            write_item(writer, child)
        else:
            to = writer.text.start + writer.text.size
            to[0] = c","
            to += not is_first
            if children.is_object:
                to = _put_short_string(to, name, children.end) + 1
                (to - 1)[0] = c":"
            if _is_short(child):
                to = _put_short(to, child, children.end)
            writer.text.size = to - writer.text.start
            if not _is_short(child):
                write_item(writer, child)
        is_first = False
        if children.packing and writer.layout == NULL:
            _write_rest_of_run(writer, &children)
    write_closing(writer, c"]" if container.tag == ARRAY or container.tag == BIG_ARRAY else c"}", is_first)


cdef void write_item(Writer* writer, Item item) noexcept nogil:
    if _is_short(item):
        if _fits(writer, CHILD_BYTES_MAX):
            writer.text.size = _put_short(writer.text.start + writer.text.size, item, item.at) - writer.text.start
    elif item.tag >= LONG_STRING:
        _write_string(writer, text_in(item))
    else:
        _write_container(writer, item)


# In pieces


cdef bint write_piece(Writer* writer, TextWalk* walk, size_t size) noexcept nogil:
    """Writes compact text until the writer has at least `size` bytes; False if the item has ended first."""
    while writer.text.size < size:
        if walk.string.start != NULL:
            _continue_string(writer, walk, min(walk.string.size, size))
        elif walk.has_item:
            _begin_item(writer, walk)
        elif walk.depth:
            _continue_container(writer, walk)
        else:
            return False
    return True


cdef inline void _begin_string(Writer* writer, TextWalk* walk, Item string) noexcept nogil:
    _write(writer, b'"', 1)
    walk.string = text_in(string)


cdef inline void _continue_string(Writer* writer, TextWalk* walk, size_t size) noexcept nogil:
    _write_escaped(writer, Span(walk.string.start, size))
    walk.string.start += size
    walk.string.size -= size
    if not walk.string.size:
        _write(writer, b'":', 2 if walk.has_item else 1)
        walk.string.start = NULL


cdef inline void _begin_item(Writer* writer, TextWalk* walk) noexcept nogil:
    walk.has_item = False
    if is_big_tag(walk.item.tag):
        open_children(&walk.containers[walk.depth], walk.item)
        write_opening(writer, c"[" if walk.item.tag == BIG_ARRAY else c"{")
        walk.depth, walk.is_first = walk.depth + 1, True
    elif LONG_STRING <= walk.item.tag < SHORT_STRING:
        _begin_string(writer, walk, walk.item)
    else:
        write_item(writer, walk.item)


cdef inline void _continue_container(Writer* writer, TextWalk* walk) noexcept nogil:
    cdef Children* children = &walk.containers[walk.depth - 1]
    cdef Item name
    if next_child(children, &name, &walk.item):
        write_separator(writer, walk.is_first)
        walk.has_item = not children.packing
        if children.packing:
            write_item(writer, walk.item)
            _write_rest_of_run(writer, children)
        elif children.is_object:
            _begin_string(writer, walk, name)
    else:
        write_closing(writer, c"}" if children.is_object else c"]", walk.is_first)
        walk.depth -= 1
    walk.is_first = False
