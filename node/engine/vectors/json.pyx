# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Reads fields of JSON attributes in place. Nothing is copied, and deep nesting costs nothing extra.

As in Redis, only fields of the outermost object count, and only if they are a string, a number, true (1),
false (0), null, or an array of these. Values before the wanted field are skipped without validation.

Source: Redis 8's page on filtered search, and its replies to attributes of all kinds.
"""

from libc.stdlib cimport strtod
from libc.string cimport memchr, memcmp, strchr, strlen

cdef enum:
    NUMBER_BYTES_MAX = 256

cdef const char* NUMBER_LETTERS = b"0123456789+-.eE"


# Characters


cdef inline bint _is_space(char letter) noexcept nogil:
    return letter == c" " or 9 <= letter <= 13


cdef inline const char* _behind_space(const char* at, const char* end) noexcept nogil:
    while at < end and _is_space(at[0]):
        at += 1
    return at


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


# Skipping values


cdef const char* _behind_string(const char* at, const char* end) noexcept nogil:
    """Skips a string; `at` is after the opening quote. NULL if there is no closing quote."""
    while at < end:
        if at[0] == c'"':
            return at + 1
        at += 2 if at[0] == c"\\" else 1
    return NULL


cdef const char* _behind_brackets(const char* at, const char* end) noexcept nogil:
    """Skips an array or an object; NULL if it is not closed."""
    cdef char opens = at[0], closes = c"]" if at[0] == c"[" else c"}"
    cdef size_t depth = 0
    while at < end:
        if at[0] == c'"':
            at = _behind_string(at + 1, end)
            if at == NULL:
                return NULL
            continue
        depth += (at[0] == opens) - (at[0] == closes)
        at += 1
        if not depth:
            return at
    return NULL


cdef const char* _behind_number(const char* at, const char* end) noexcept nogil:
    while at < end and at[0] and strchr(NUMBER_LETTERS, at[0]) != NULL:
        at += 1
    return at


cdef const char* _behind_arg(const char* at, const char* end, const char* arg) noexcept nogil:
    """Skips the literal `arg`; NULL if the text differs."""
    cdef size_t size = strlen(arg)
    return at + size if <size_t> (end - at) >= size and memcmp(at, arg, size) == 0 else NULL


cdef const char* _behind_value(const char* at, const char* end) noexcept nogil:
    """Skips any value; NULL if there is none."""
    cdef const char* behind
    if at[0] == c'"':
        return _behind_string(at + 1, end)
    if at[0] == c"{" or at[0] == c"[":
        return _behind_brackets(at, end)
    if at[0] == c"t":
        return _behind_arg(at, end, b"true")
    if at[0] == c"f":
        return _behind_arg(at, end, b"false")
    if at[0] == c"n":
        return _behind_arg(at, end, b"null")
    behind = _behind_number(at, end)
    return <const char*> NULL if behind == at else behind


# Values


cdef const char* _read_arg(const char* at, const char* end, Operand* found) noexcept nogil:
    """Reads true, false or null."""
    cdef const char* behind = _behind_value(at, end)
    if behind == NULL or (behind < end and not _is_space(behind[0]) and strchr(b",]}", behind[0]) == NULL):
        return NULL
    found.kind = NOTHING if at[0] == c"n" else NUMBER
    found.number = at[0] == c"t"
    return behind


cdef const char* _read_single(const char* at, const char* end, Operand* found) noexcept nogil:
    """Reads a value other than an array; returns its end, or NULL."""
    cdef const char* behind
    if at >= end:
        return NULL
    if at[0] == c'"':
        behind = _behind_string(at + 1, end)
        if behind != NULL:
            found.text, found.size = at + 1, behind - at - 2
            found.kind = TEXT if memchr(found.text, c"\\", found.size) == NULL else ESCAPED
        return behind
    if at[0] == c"t" or at[0] == c"f" or at[0] == c"n":
        return _read_arg(at, end, found)
    behind = _behind_number(at, end)
    found.kind = NUMBER
    if behind == at or at[0] == c"." or at[0] == c"e" or at[0] == c"E" or not read_number(at, behind - at, False, &found.number):
        return NULL
    return behind


cdef const char* _behind_array(const char* at, const char* end) noexcept nogil:
    """Skips a well-formed array that contains no objects; NULL for any other."""
    cdef Operand ignored
    cdef size_t depth = 0
    while True:
        at = _behind_space(at, end)  # a value starts here
        if at < end and at[0] == c"[":
            depth += 1
            at = _behind_space(at + 1, end)
            if at == end or at[0] != c"]":
                continue
        else:
            at = _read_single(at, end, &ignored)
            if at == NULL:
                return NULL
            at = _behind_space(at, end)
        while at < end and at[0] == c"]":
            depth -= 1
            if not depth:
                return at + 1
            at = _behind_space(at + 1, end)
        if at >= end or at[0] != c",":
            return NULL
        at += 1


cdef const char* _read_value(const char* at, const char* end, Operand* found) noexcept nogil:
    cdef const char* behind
    if at < end and at[0] == c"[":
        behind = _behind_array(at, end)
        if behind != NULL:
            found.kind, found.text, found.size = ITEMS, at + 1, behind - at - 2
        return behind
    return _read_single(at, end, found)


cdef bint next_item(Operand* items, Operand* item) noexcept nogil:
    """Reads the array's next item and removes it from `items`; False if there is none."""
    cdef const char* end = items.text + items.size
    cdef const char* at = _behind_space(items.text, end)
    if at == end:
        return False
    at = _behind_space(_read_value(at, end, item), end)
    items.text = at + 1 if at < end else end  # after the comma
    items.size = end - items.text
    return True


cdef bint find_field(const char* json, size_t size, const char* name, size_t name_size, Operand* found) noexcept nogil:
    """Reads a field's value; False if it is missing or unreadable. Names are compared without unescaping."""
    cdef const char* end = json + size
    cdef const char* at = _behind_space(json, end)
    cdef const char* field
    cdef bint is_it
    if at == end or at[0] != c"{":
        return False
    while True:
        at = _behind_space(at + 1, end)
        if at == end or at[0] != c'"':
            return False
        field = at + 1
        at = _behind_string(field, end)
        if at == NULL:
            return False
        is_it = <size_t> (at - 1 - field) == name_size and memcmp(field, name, name_size) == 0
        at = _behind_space(at, end)
        if at == end or at[0] != c":":
            return False
        at = _behind_space(at + 1, end)
        if at == end:
            return False
        if is_it:
            return _read_value(at, end, found) != NULL
        at = _behind_value(at, end)
        if at == NULL:
            return False
        at = _behind_space(at, end)
        if at == end or at[0] != c",":
            return False
