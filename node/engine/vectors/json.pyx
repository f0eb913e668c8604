# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Finds fields of JSON attributes in place. The parser of JSON documents checks each value and finds its end.

As in Redis, only fields of the outermost object count, and only if they are a string, a number, true (1),
false (0), null, or an array of these. What follows the wanted field is not read. Strings keep their escapes,
and are compared like those of expressions.

Source: Redis 8's page on filtered search, and its replies to attributes of all kinds.
"""

from libc.stdlib cimport strtod
from libc.string cimport memchr, memcmp

from node.engine.json.items cimport item_at
from node.engine.json.numbers cimport double_in
from node.engine.json.parsing cimport Parser, behind_space, close_parser, open_parser, read_value

cdef enum:
    NUMBER_BYTES_MAX = 256


cdef char next_letter(const char** text, bint is_escaped) noexcept nogil:
    """Reads the character at `text`, resolving an escape, and advances `text` past it."""
    cdef char letter = text[0][0]
    text[0] += 1
    if is_escaped and letter == c"\\":
        letter = text[0][0]
        text[0] += 1
        letter = c"\n" if letter == c"n" else c"\r" if letter == c"r" else c"\t" if letter == c"t" else letter
    return letter


cdef bint read_number(const char* text, size_t size, bint is_escaped, double* number) noexcept nogil:
    """Parses a number as C's `strtod` does; False if the text is not one. An empty text is 0."""
    cdef char[NUMBER_BYTES_MAX] copied
    cdef const char* end = text + size
    cdef char* behind
    cdef size_t length = 0
    if size >= NUMBER_BYTES_MAX:
        return False
    while text < end:
        copied[length] = next_letter(&text, is_escaped)
        length += 1
    copied[length] = 0
    number[0] = strtod(copied, &behind)
    return behind[0] == 0


cdef inline void _open(Parser* parser, const char* end) noexcept nogil:
    open_parser(parser)
    parser.end, parser.only_checks = end, True


cdef const char* _read_operand(Parser* parser, const char* at, Operand* found) noexcept nogil:
    """Returns the value's end; NULL if it is invalid, or is or has an object."""
    cdef const char* end
    at, parser.has_object = behind_space(at, parser.end), False
    parser.items.size = 0
    end = read_value(parser, at)
    if end == NULL or parser.has_object:
        return NULL
    if at[0] == c'"' or at[0] == c"[":
        found.text, found.size = at + 1, end - at - 2
        found.kind = ITEMS if at[0] == c"[" else TEXT if memchr(found.text, c"\\", found.size) == NULL else ESCAPED
    else:
        found.kind = NOTHING if at[0] == c"n" else NUMBER
        found.number = double_in(item_at(parser.items.start)) if at[0] <= c"9" else at[0] == c"t"
    return end


cdef bint next_item(Operand* items, Operand* item) noexcept nogil:
    """Reads the array's next item and removes it from `items`; False if there is none."""
    cdef const char* end = items.text + items.size
    cdef const char* at
    cdef Parser parser
    _open(&parser, end)
    at = _read_operand(&parser, items.text, item)
    close_parser(&parser)
    if at == NULL:
        return False
    at = behind_space(at, end)
    items.text = at + (at < end)  # after the comma
    items.size = end - items.text
    return True


cdef inline const char* _behind(char mark, const char* at, const char* end) noexcept nogil:
    """Skips a punctuation mark and the blanks around it; NULL if it is not there, or if `at` is."""
    if at == NULL:
        return NULL
    at = behind_space(at, end)
    return behind_space(at + 1, end) if at < end and at[0] == mark else <const char*> NULL


cdef const char* _find_value(Parser* parser, const char* at, const char* name, size_t name_size) noexcept nogil:
    cdef const char* field
    cdef bint is_it
    at = _behind(c"{", at, parser.end)
    while at != NULL and at < parser.end and at[0] == c'"':
        parser.items.size = 0
        field, at = at + 1, read_value(parser, at)
        is_it = at != NULL and <size_t> (at - 1 - field) == name_size and memcmp(field, name, name_size) == 0
        at = _behind(c":", at, parser.end)
        if is_it or at == NULL:
            return at
        at = _behind(c",", read_value(parser, at), parser.end)
    return NULL


cdef bint find_field(const char* json, size_t size, const char* name, size_t name_size, Operand* found) noexcept nogil:
    """Reads a field's value; False if it is missing or unreadable. Names are compared without unescaping."""
    cdef const char* at
    cdef Parser parser
    _open(&parser, json + size)
    at = _find_value(&parser, json, name, name_size)
    if at != NULL:
        at = _read_operand(&parser, at, found)
    close_parser(&parser)
    return at != NULL
