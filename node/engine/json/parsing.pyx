# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Reads JSON text into items, for documents, for literals in paths and for the attributes of vector sets.

It accepts exactly RFC 8259, in valid UTF-8 and without unpaired surrogates. Of two members with one name, the first gives the
position and the last gives the value. The errors are worded as in Redis's replies.

A function that reads returns the end of what it has read. After an error it returns NULL, and has appended nothing.
"""

from libc.stdint cimport uint32_t, uint64_t
from libc.string cimport memcpy, memset, strchr

from node.base.free_memory cimport can_allocate
from node.engine.core.index cimport Cell, Index, close_index, find_position, open_index
from node.engine.json.containers cimport free_below, seal
from node.engine.json.items cimport (
    CHILDREN_MAX, DEPTH_MAX, FALSE_TAG, IS_FLOAT, NULL_TAG, STRING_BYTES_MAX, TRUE_TAG, Item, Span, behind, item_at, kind_of,
    text_in,
)
from node.engine.json.numbers cimport add_rounded, double_in, read_fractions, read_number
from node.engine.json.piles cimport add, close_pile
from node.engine.json.strings cimport add_plain_string, begin_string, behind_plain, end_string, letter_bytes
from node.engine.request cimport LARGE_BYTES

cdef enum:
    VECTOR_MIN = 8  # elements, after which an array may be a vector
    FRACTIONS_BYTES = 1 << 16  # of text at a time, so that a mere check needs little memory
    MARK_WORDS = 8  # of the filter that tells that an object's names all differ

cdef const char* ESCAPES = b'"\\/bfnrt'
cdef const char* ESCAPED_LETTERS = b'"\\/\b\f\n\r\t'
cdef const char* END_IN_STRING = b"EOF while parsing a string"
cdef const char* END_IN_OBJECT = b"EOF while parsing an object"
cdef const char* END_IN_VALUE = b"EOF while parsing a value"


cdef const char* _refuse(Parser* parser, const char* at, const char* why) noexcept nogil:
    """Records a syntax error. `at` is the character that is wrong, or the end of the text."""
    parser.error, parser.error_end = why, at + (at < parser.end)
    return NULL


cdef void close_parser(Parser* parser) noexcept nogil:
    if parser.big_count:
        free_below(parser.items.start, parser.items.size)
    close_pile(&parser.items)


# Strings


cdef const char* _read_hex(Parser* parser, const char* at, uint32_t* code) noexcept nogil:
    cdef const char* end
    if parser.end - at < 4:
        return _refuse(parser, parser.end, END_IN_STRING)
    code[0], end = 0, at + 4
    while at < end:
        if not c"0" <= at[0] <= c"9" and not c"a" <= at[0] | 0x20 <= c"f":
            return _refuse(parser, at, b"invalid escape")
        code[0] = code[0] << 4 | ((at[0] & 15) + (9 if at[0] > c"9" else 0))
        at += 1
    return at


cdef const char* _read_code_point(Parser* parser, const char* at) noexcept nogil:
    """Parses a Unicode escape. `at` is after the `u` of an escape."""
    cdef uint32_t code = 0, low = 0
    cdef unsigned char[4] text
    cdef int size, nth
    at = _read_hex(parser, at, &code)
    if at != NULL and 0xD800 <= code < 0xE000:
        if code < 0xDC00:
            if parser.end - at < 2 or at[0] != c"\\" or at[1] != c"u":
                return _refuse(parser, at, b"unexpected end of hex escape")
            at = _read_hex(parser, at + 2, &low)
        if at != NULL and not 0xDC00 <= low < 0xE000:
            return _refuse(parser, at - 1, b"lone leading surrogate in hex escape")
        code = 0x10000 + ((code & 0x3FF) << 10 | (low & 0x3FF))
    size = 1 if code < 0x80 else 2 if code < 0x800 else 3 if code < 0x10000 else 4
    for nth in range(size - 1, 0, -1):
        text[nth] = 0x80 | (code & 0x3F)
        code >>= 6
    text[0] = <unsigned char> (code if size == 1 else code | <uint32_t> 0xF00 >> size)
    add(&parser.items, text, size)
    return at


cdef const char* _read_special(Parser* parser, const char* at, bint is_in_path) noexcept nogil:
    """Appends an escape or any one character."""
    cdef const char* escape
    cdef int size
    if at == parser.end or (at[0] == c"\\" and at + 1 == parser.end):
        return _refuse(parser, parser.end, END_IN_STRING)
    if <unsigned char> at[0] < 0x20:
        return _refuse(parser, at, b"control character (\\u0000-\\u001F) found while parsing a string")
    if at[0] != c"\\":
        size = letter_bytes(at, parser.end)
        add(&parser.items, at, size)
        return at + size if size else _refuse(parser, at, b"invalid unicode code point")
    if at[1] == c"u":
        return _read_code_point(parser, at + 2)
    escape = strchr(ESCAPES, at[1])
    if is_in_path and at[1] == c"'":
        add(&parser.items, at + 1, 1)
    elif escape != NULL and at[1]:
        add(&parser.items, ESCAPED_LETTERS + (escape - ESCAPES), 1)
    else:
        return _refuse(parser, at + 1, b"invalid escape")
    return at + 2


cdef const char* read_string(Parser* parser, const char* at, char quote, bint is_in_path) noexcept nogil:
    """Parses a string. `at` is after the opening quote."""
    cdef size_t head = begin_string(&parser.items), empty_size = parser.items.size
    cdef const char* plain
    while at != NULL and (at == parser.end or at[0] != quote):
        at = _read_special(parser, at, is_in_path)
        if at != NULL and not is_in_path:
            plain, at = at, behind_plain(at, parser.end, True)
            if parser.only_checks:
                parser.items.size = empty_size
            else:
                add(&parser.items, plain, at - plain)
    if at != NULL and parser.items.size - head > STRING_BYTES_MAX:
        at = _refuse(parser, at, b"string too long")
    if at == NULL:
        parser.items.size = head
        return NULL
    end_string(&parser.items, head)
    return at + 1


cdef inline const char* _read_quoted(Parser* parser, const char* start) noexcept nogil:
    """Like `read_string`, and faster for ASCII without escapes."""
    cdef const char* at = behind_plain(start, parser.end, True)
    if at == parser.end or at[0] != c'"' or at - start > STRING_BYTES_MAX:
        return read_string(parser, start, c'"', False)
    add_plain_string(&parser.items, start, 0 if parser.only_checks else at - start, parser.end)
    return at + 1


# Containers


cdef void _keep_last_values(Parser* parser, Opened* opened, Index* names) noexcept nogil:
    """Rewrites an object's members with each name once. `names` has the last member of each name."""
    cdef char* start = parser.items.start + opened.head + CONTAINER_HEAD_BYTES
    cdef const char* at = start
    cdef Cell* last
    cdef Span name
    cdef Pile kept, is_kept
    open_pile(&kept)
    open_pile(&is_kept)
    memset(room(&is_kept, names.mask + 1), False, names.mask + 1)
    while at < parser.items.start + parser.items.size:
        name = text_in(item_at(at))
        last = find_position(names, name.start, name.size)
        if not is_kept.start[last - names.cells]:
            is_kept.start[last - names.cells] = True
            add(&kept, at, behind(at) - at)
            add(&kept, last.text + last.size, behind(last.text + last.size) - (last.text + last.size))
        at = behind(behind(at))
    memcpy(start, kept.start, kept.size)
    parser.items.size = opened.head + CONTAINER_HEAD_BYTES + kept.size
    close_pile(&kept)
    close_pile(&is_kept)


cdef bint _merge_repeated(Parser* parser, Opened* opened) noexcept nogil:
    cdef const char* at = parser.items.start + opened.head + CONTAINER_HEAD_BYTES
    cdef size_t count = opened.count, index_bytes = 4 * count * sizeof(Cell)
    cdef Index names
    cdef Cell* cell
    cdef Span name
    if index_bytes > LARGE_BYTES and not can_allocate(index_bytes):
        _refuse(parser, parser.end, b"not enough memory for an object")
        return False
    open_index(&names, count)
    while at < parser.items.start + parser.items.size:
        name = text_in(item_at(at))
        cell = find_position(&names, name.start, name.size)
        if cell.text != NULL:
            free_below(<char*> cell.text + cell.size, behind(cell.text + cell.size) - (cell.text + cell.size))
            opened.count -= 1
        cell.text, cell.size = name.start, <uint32_t> name.size
        at = behind(behind(at))
    if opened.count < count:
        _keep_last_values(parser, opened, &names)
    close_index(&names)
    return True


cdef bint end_container(Parser* parser, Opened* opened, bint is_whole) noexcept nogil:
    """Makes an item of the children, or discards them if the container is not whole. Returns whether all is well."""
    cdef size_t first = opened.head + CONTAINER_HEAD_BYTES
    cdef bint has_big = parser.big_count != opened.big_count
    parser.depth -= 1
    if is_whole and opened.count > CHILDREN_MAX:
        is_whole = _refuse(parser, parser.end, b"too many elements") != NULL
    if is_whole and not parser.only_checks and (not opened.may_repeat or _merge_repeated(parser, opened)):
        parser.big_count += seal(&parser.items, opened.head, opened.is_object, opened.count, has_big, parser.is_loading)
        return True
    if has_big:
        free_below(parser.items.start + first, parser.items.size - first)
    parser.items.size = opened.head
    return is_whole and parser.only_checks


cdef bint _has_only_numbers(const char* at, const char* end) noexcept nogil:
    while at < end and at[0] and strchr(b"0123456789.,-+eE \n\t\r", at[0]) != NULL:
        at += 1
    return at < end and at[0] == c"]"


cdef const char* _read_rounded(Parser* parser, const char* at) noexcept nogil:
    cdef size_t start = parser.items.size
    cdef Item number
    at = read_value(parser, at)
    if at == NULL:
        return NULL
    number = item_at(parser.items.start + start)
    if kind_of(number) == IS_FLOAT:
        parser.items.size = start
        if not add_rounded(&parser.items, double_in(number), parser.precision):
            return _refuse(parser, at - 1, b"value out of range for the FPHA type")
    return at


cdef inline const char* _read_name(Parser* parser, const char* start, Opened* opened, uint64_t* marks) noexcept nogil:
    """Reads a member's name and the colon."""
    cdef size_t head = parser.items.size
    cdef const unsigned char* name
    cdef const char* at
    cdef uint32_t mark
    if start[0] != c'"':
        return _refuse(parser, start, b"key must be a string")
    at = _read_quoted(parser, start + 1)
    if at == NULL:
        return NULL
    name, head = <const unsigned char*> parser.items.start + head, parser.items.size - head
    mark = (name[0] + 7 * name[head > 1] + 61 * name[head >> 1] + 173 * name[head - 1]) % (64 * MARK_WORDS)
    opened.may_repeat |= marks[mark >> 6] >> (mark & 63) & 1
    marks[mark >> 6] |= <uint64_t> 1 << (mark & 63)
    at = behind_space(at, parser.end)
    if at == parser.end:
        return _refuse(parser, at, END_IN_OBJECT)
    return at + 1 if at[0] == c":" else _refuse(parser, at, b"expected `:`")


cdef const char* _refuse_between(Parser* parser, const char* at, bint is_object) noexcept nogil:
    if at < parser.end:
        return _refuse(parser, at, <const char*> b"expected `,` or `}`" if is_object else <const char*> b"expected `,` or `]`")
    return _refuse(parser, at, END_IN_OBJECT if is_object else <const char*> b"EOF while parsing a list")


cdef const char* _read_children(Parser* parser, const char* at, Opened* opened) noexcept nogil:
    cdef const char* end = parser.end
    cdef char closing = c"}" if opened.is_object else c"]"
    cdef bint rounds = parser.precision != NULL and not opened.is_object and _has_only_numbers(at, end)
    cdef uint64_t[MARK_WORDS] marks
    memset(marks, 0, sizeof(marks))
    at = behind_space(at, end)
    if at == end:
        return _refuse_between(parser, at, opened.is_object)
    if at[0] == closing:
        return at + 1
    while True:
        if opened.is_object and (at := _read_name(parser, at, opened, marks)) == NULL:
            return NULL
        at = _read_rounded(parser, at) if rounds else _read_any(parser, at)
        if at == NULL:
            return NULL
        opened.count += 1
        at = behind_space(at, end)
        if at == end or at[0] != c",":
            return at + 1 if at < end and at[0] == closing else _refuse_between(parser, at, opened.is_object)
        at = behind_space(at + 1, end)
        if opened.count >= VECTOR_MIN and not opened.is_object and not rounds:
            at = behind_space(read_fractions(&parser.items, at, at + min(end - at, FRACTIONS_BYTES), &opened.count), end)
        if parser.only_checks:
            parser.items.size = opened.head + CONTAINER_HEAD_BYTES
        if at == end or at[0] == closing:
            return _refuse(parser, at, END_IN_VALUE if at == end else <const char*> b"trailing comma")


cdef const char* _read_container(Parser* parser, const char* at) noexcept nogil:
    cdef Opened opened
    if parser.depth == DEPTH_MAX:
        return _refuse(parser, at, b"recursion limit exceeded")
    begin_container(parser, &opened, at[0] == c"{")
    at = _read_children(parser, at + 1, &opened)
    return at if end_container(parser, &opened, at != NULL) else <const char*> NULL


# Values


cdef const char* _read_word(Parser* parser, const char* at, const char* word, char tag) noexcept nogil:
    while word[0]:
        if at == parser.end or at[0] != word[0]:
            return _refuse(parser, at, END_IN_VALUE if at == parser.end else <const char*> b"expected ident")
        at += 1
        word += 1
    add(&parser.items, &tag, 1)
    return at


cdef inline const char* _read_any(Parser* parser, const char* at) noexcept nogil:
    at = behind_space(at, parser.end)
    if at == parser.end:
        return _refuse(parser, at, END_IN_VALUE)
    if at[0] == c'"':
        return _read_quoted(parser, at + 1)
    if c"0" <= at[0] <= c"9" or at[0] == c"-":
        parser.error = NULL
        at = read_number(&parser.items, at, parser.end, &parser.error)
        return at if parser.error == NULL else _refuse(parser, at - 1, parser.error)
    if at[0] == c"{" or at[0] == c"[":
        return _read_container(parser, at)
    if at[0] == c"t":
        return _read_word(parser, at, b"true", TRUE_TAG)
    if at[0] == c"f":
        return _read_word(parser, at, b"false", FALSE_TAG)
    return _read_word(parser, at, b"null", NULL_TAG) if at[0] == c"n" else _refuse(parser, at, b"expected value")


cdef const char* read_value(Parser* parser, const char* at) noexcept nogil:
    """Appends the value that starts at `at`, or after blanks. Set `parser.end` first."""
    return _read_any(parser, at)


cdef bint parse(Parser* parser, const char* text, size_t size) noexcept nogil:
    """Appends the one value that a text consists of."""
    cdef const char* at
    parser.end = text + size
    at = read_value(parser, text)
    if at == NULL:
        return False
    at = behind_space(at, parser.end)
    return at == parser.end or _refuse(parser, at, b"trailing characters") != NULL
