# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Compares values with each other and with patterns. The work is taken from `steps_left`; below 0, results mean nothing."""

from libc.string cimport memchr, memcmp, strlen

from node.engine.core.buffer cimport append, close
from node.engine.core.regex cimport REGEX_BYTES_MAX, close_regex, open_regex, regex_finds
from node.engine.json.items cimport (
    FAMILY, INTEGER, IS_ARRAY, IS_CONTAINER, IS_INTEGER, IS_NUMBER, IS_STRING, NOWHERE, UNSIGNED, Children, count_in, integer_in,
    kind_of, next_child, open_children, text_in, word_at,
)
from node.engine.json.members cimport find_member
from node.engine.json.numbers cimport double_in
from node.engine.json.piles cimport Pile, add, close_pile, open_pile
from node.engine.json.strings cimport letter_bytes

cdef enum:
    COMPILING_STEPS = 4096
    AUTOMATON_STEP_BYTES = 256  # an automaton of this size may take a step for each byte of the text

cdef const char* ANY_LETTER = b"(?:[^\n\x80-\xbf][\x80-\xbf]*)"


cdef int _order_of_numbers(Item one, Item other) noexcept nogil:
    cdef double first, second
    if one.tag & FAMILY == INTEGER and other.tag & FAMILY == INTEGER:
        return (integer_in(one) > integer_in(other)) - (integer_in(one) < integer_in(other))
    if one.tag == UNSIGNED and other.tag == UNSIGNED:
        return (word_at(one.at, 8) > word_at(other.at, 8)) - (word_at(one.at, 8) < word_at(other.at, 8))
    if kind_of(one) == IS_INTEGER and kind_of(other) == IS_INTEGER:
        return 1 if one.tag == UNSIGNED else -1
    first, second = double_in(one), double_in(other)
    return (first > second) - (first < second)


cdef int _order_of_strings(Item one, Item other, int64_t* steps_left) noexcept nogil:
    cdef Span first = text_in(one), second = text_in(other)
    cdef int order = memcmp(first.start, second.start, min(first.size, second.size))
    steps_left[0] -= <int64_t> (min(first.size, second.size) // STEP_BYTES)
    return order if order else (first.size > second.size) - (first.size < second.size)


cdef bint are_equal(Item one, Item other, bint is_strict, int64_t* steps_left) noexcept nogil:
    """Whether two values are equal. With `is_strict`, an integer never equals a float."""
    cdef int kind = kind_of(one)
    cdef Children children, others
    cdef Item name, child, other_child = other
    steps_left[0] -= 1
    if kind & IS_NUMBER:
        return kind_of(other) & (kind if is_strict else <int> IS_NUMBER) and not _order_of_numbers(one, other)
    if kind != kind_of(other):
        return False
    if not kind & IS_CONTAINER:
        return not _order_of_strings(one, other, steps_left) if kind == IS_STRING else one.tag == other.tag
    if count_in(one) != count_in(other):
        return False
    open_children(&children, one)
    open_children(&others, other)
    while steps_left[0] >= 0 and next_child(&children, &name, &child):
        if kind == IS_ARRAY:
            next_child(&others, &name, &other_child)
        else:
            steps_left[0] -= <int64_t> (text_in(name).size // STEP_BYTES)
            if find_member(other, text_in(name), &other_child) == NOWHERE:
                return False
        if not are_equal(child, other_child, is_strict, steps_left):
            return False
    return True


cdef bint is_less(Item one, Item other, int64_t* steps_left) noexcept nogil:
    """Whether one value is less than another. Only two numbers or two strings have an order."""
    if kind_of(one) & IS_NUMBER and kind_of(other) & IS_NUMBER:
        return _order_of_numbers(one, other) < 0
    return kind_of(one) == IS_STRING and kind_of(other) == IS_STRING and _order_of_strings(one, other, steps_left) < 0


# Patterns. The engine's regular expressions are POSIX's and read bytes, so a pattern is translated first.


cdef inline void _add_text(Pile* out, const char* text) noexcept nogil:
    add(out, text, strlen(text))


cdef const char* _translate_set(Pile* out, const char* at, const char* end) noexcept nogil:
    """Resolves the escapes between brackets, which POSIX lacks. `at` is after the opening one; returns the end."""
    cdef bint has_dash = False
    cdef size_t first
    _add_text(out, <const char*> b"[^" if at < end and at[0] == c"^" else <const char*> b"[")
    at += at < end and at[0] == c"^"
    first = out.size
    _add_text(out, b" ")  # a closing bracket is only literal in this place
    while at < end and at[0] != c"]":
        if at[0] == c"[" and end - at > 1 and at[1] == c":" and (closing := <const char*> memchr(at, c"]", end - at)) != NULL:
            add(out, at, closing - at)
            at = closing
        if at[0] != c"\\" or at + 1 == end:
            add(out, at, 1)
        else:
            at += 1
            if at[0] == c"d":
                _add_text(out, b"0-9")
            elif at[0] in (c"w", c"s"):
                _add_text(out, <const char*> b"[:alnum:]_" if at[0] == c"w" else <const char*> b"[:space:]")
            elif at[0] in (c"n", c"r", c"t"):
                _add_text(out, <const char*> b"\n" if at[0] == c"n" else <const char*> b"\r" if at[0] == c"r" else <const char*> b"\t")
            elif at[0] == c"]":
                out.start[first] = c"]"
            elif at[0] == c"-":
                has_dash = True
            else:
                add(out, at, 1)
        at += 1
    if out.start[first] != c"]":
        out.start[first] = out.start[first + 1] if out.size > first + 1 and out.start[first + 1] == c"-" else <char> 0xFF
        if out.start[first] == c"-":
            out.start[first + 1] = <char> 0xFF  # never occurs in UTF-8
    if has_dash and out.start[out.size - 1] != c"-":
        _add_text(out, b"-")
    add(out, at, at < end)
    return at + (at < end)


cdef bint _translate(Pile* out, Span wanted) noexcept nogil:
    """Returns whether the pattern starts by asking to ignore case."""
    cdef const char* at = wanted.start
    cdef const char* end = at + wanted.size
    cdef bint ignores_case = False
    cdef int size
    while at < end:
        size = letter_bytes(at, end)
        if at - wanted.start <= (wanted.start[0] == c"^") and end - at >= 4 and memcmp(at, b"(?i)", 4) == 0:
            ignores_case, size = True, 4
        elif at[0] == c"[":
            at, size = _translate_set(out, at + 1, end), 0
        elif at[0] == c".":
            _add_text(out, ANY_LETTER)
        elif size > 1:
            _add_text(out, b"(?:")
            add(out, at, size)
            _add_text(out, b")")
        else:
            size += at[0] == c"\\" and at + 1 < end and letter_bytes(at + 1, end) == 1
            add(out, at, size)
        at += size
    return ignores_case


cdef void _compile(Pattern* pattern, Span wanted, bint is_whole) noexcept nogil:
    cdef bint ignores_case
    cdef Pile translated
    close_pattern(pattern)
    append(&pattern.text, wanted.start, wanted.size)
    open_pile(&translated)
    if is_whole:
        _add_text(&translated, b"^(?:")
    ignores_case = _translate(&translated, wanted)
    if is_whole:
        _add_text(&translated, b")$")
    pattern.is_open = translated.size <= REGEX_BYTES_MAX
    pattern.is_valid = (
        pattern.is_open
        and open_regex(&pattern.regex, translated.start, translated.size, ignores_case) == NULL
        and not pattern.regex.has_references
    )
    close_pile(&translated)


cdef bint is_found(Pattern* pattern, Span wanted, Span text, bint is_whole, int64_t* steps_left) noexcept nogil:
    """Whether the regular expression `wanted` matches a part of the text, or all of it. An invalid one matches nothing."""
    if wanted.size > REGEX_BYTES_MAX:
        return False
    if pattern.text.start == NULL or pattern.text.size != wanted.size or memcmp(pattern.text.start, wanted.start, wanted.size):
        steps_left[0] -= COMPILING_STEPS
        _compile(pattern, wanted, is_whole)
    if not pattern.is_valid:
        return False
    steps_left[0] -= <int64_t> ((text.size + 1) * (1 + pattern.regex.steps.size // AUTOMATON_STEP_BYTES))
    return steps_left[0] >= 0 and regex_finds(&pattern.regex, text.start, text.size)


cdef void close_pattern(Pattern* pattern) noexcept nogil:
    close(&pattern.text)
    if pattern.is_open:
        close_regex(&pattern.regex)
