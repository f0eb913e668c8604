# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Filter expressions on attributes for VSIM: `.year >= 1980 and .genre in ["drama", "crime"]`.

An expression is compiled once into steps for a stack machine. Each step is one character: either an operand,
or an operator that pops one or two operands and pushes one. The stack depth is known in advance, so
evaluation allocates nothing. A member does not match if it lacks a field that the expression names.

Source: Redis 8's page on filtered search; its replies to all kinds of expressions, for type conversions.
"""

from libc.math cimport fmod, pow
from libc.string cimport memchr, memcmp, strchr, strlen

from node.engine.core.buffer cimport append, close, reserve
from node.engine.vectors.json cimport (
    ESCAPED, ITEMS, NOTHING, NUMBER, OPERANDS, TEXT, find_field, next_item, next_letter, read_number,
)

cdef enum:
    OPERATORS = 21
    TERMS_MAX = 1 << 20  # limit on operands, and on pending operators

    VALUE = 118  # `v`: the next operand
    FIELD = 46  # `.`: the field of that name


cdef const char* _names[OPERATORS]
_names[:] = [
    b"(", b")", b"!", b"not", b"**", b"*", b"/", b"%", b"+", b"-", b">", b">=", b"<", b"<=", b"==", b"!=", b"in", b"and", b"&&",
    b"or", b"||",
]
cdef const char* LETTERS = b"()!!^*/%+->g<l=ni&&||"  # the step for each name
cdef const char* ORDER = b"776654443322222221100"  # the precedence of each name; higher binds tighter


# Parsing


cdef struct Text:  # the unparsed rest of the expression
    const char* at
    const char* end


cdef inline bint _is_alphabetic(char letter) noexcept nogil:
    return 97 <= (letter | 0x20) <= 122


cdef inline bint _is_digit(char letter) noexcept nogil:
    return 48 <= letter <= 57


cdef inline bint _is_in_name(char letter) noexcept nogil:
    return _is_alphabetic(letter) or _is_digit(letter) or letter == c"_" or letter == c"-"


cdef void _pass_space(Text* text) noexcept nogil:
    while text.at < text.end and (text.at[0] == c" " or 9 <= text.at[0] <= 13):
        text.at += 1


cdef inline bint _is_operators(char letter) noexcept nogil:
    return _is_alphabetic(letter) or (letter and strchr(b"+-*%/!()<>=|&", letter) != NULL)


cdef char _operator(Text* text) noexcept nogil:
    """Parses the longest matching operator and returns its step; VALUE for null, 0 for anything else."""
    cdef size_t longest = 0, size, left = text.end - text.at
    cdef int nth, found = -1
    if left >= 4 and memcmp(text.at, b"null", 4) == 0 and (left == 4 or not _is_operators(text.at[4])):
        text.at += 4
        return VALUE
    for nth in range(OPERATORS):
        size = strlen(_names[nth])
        if size > longest and left >= size and memcmp(text.at, _names[nth], size) == 0:
            found, longest = nth, size
    if found >= 0:
        text.at += longest
        return LETTERS[found]
    while text.at < text.end and _is_operators(text.at[0]):  # advance to the position that the error reports
        text.at += 1
    return 0


cdef bint _number(Text* text, Operand* found) noexcept nogil:
    cdef const char* start = text.at
    while text.at < text.end and (
        _is_digit(text.at[0]) or text.at[0] == c"." or text.at[0] | 0x20 == c"e" or (text.at == start and text.at[0] == c"-")
    ):
        text.at += 1
    found.kind = NUMBER
    return read_number(start, text.at - start, False, &found.number)


cdef bint _string(Text* text, Operand* found) noexcept nogil:
    cdef char quote = text.at[0]
    cdef const char* start = text.at + 1
    text.at += 1
    while text.at < text.end:
        if text.at[0] == quote:
            found.text, found.size = start, text.at - start
            found.kind = TEXT if memchr(start, c"\\", found.size) == NULL else ESCAPED
            text.at += 1
            return True
        text.at += 2 if text.at[0] == c"\\" else 1
    text.at = text.end
    return False


cdef bint _single(Text* text, Operand* found) noexcept nogil:
    """Parses a number or a string."""
    if text.at < text.end and (text.at[0] == c'"' or text.at[0] == c"'"):
        return _string(text, found)
    return text.at < text.end and (_is_digit(text.at[0]) or text.at[0] == c"-") and _number(text, found)


cdef bint _list(Filter* filter, Text* text, Operand* found) noexcept nogil:
    """Parses a list of strings and numbers into `filter.items`. `found.number` is its first index there."""
    cdef Operand item
    found.kind, found.number, found.size = OPERANDS, <double> _count(&filter.items), 0
    text.at += 1
    while True:
        _pass_space(text)
        if text.at < text.end and text.at[0] == c"]":
            break
        if _count(&filter.items) == TERMS_MAX or not _single(text, &item):
            return False
        append(&filter.items, &item, sizeof(Operand))
        found.size += 1
        _pass_space(text)
        if text.at == text.end or (text.at[0] != c"," and text.at[0] != c"]"):
            return False
        if text.at[0] == c"]":
            break
        text.at += 1
    text.at += 1
    return True


cdef inline size_t _count(const Buffer* operands) noexcept nogil:
    return operands.size // sizeof(Operand)


cdef char _term(Filter* filter, Text* text, char before, Operand* found) noexcept nogil:
    """Parses the next operand or operator and returns its step; 0 if it is neither."""
    cdef char letter = text.at[0]
    cdef char following = text.at[1] if text.at + 1 < text.end else 0
    if _is_digit(letter) or (letter == c"-" and _is_digit(following) and before != VALUE and before != FIELD and before != c")"):
        return VALUE if _number(text, found) else 0
    if letter == c'"' or letter == c"'":
        return VALUE if _string(text, found) else 0
    if letter == c"[":
        return VALUE if _list(filter, text, found) else 0
    if letter == FIELD and _is_in_name(following):
        text.at += 1
        found.kind, found.text = TEXT, text.at
        while text.at < text.end and _is_in_name(text.at[0]):
            text.at += 1
        found.size = text.at - found.text
        return FIELD
    found.kind = NOTHING
    return _operator(text)


# Operator precedence


cdef inline int _order(char letter) noexcept nogil:
    return ORDER[strchr(LETTERS, letter) - LETTERS]


cdef bint _take_waiting(Filter* filter, size_t* depth) noexcept nogil:
    """Pops the last pending operator and emits it as a step; False if it lacks operands."""
    cdef char letter = filter.waiting.start[filter.waiting.size - 1]
    cdef size_t taken = 1 if letter == c"!" else 2
    filter.waiting.size -= 1
    if depth[0] < taken:
        return False
    depth[0] -= taken - 1
    append(&filter.steps, &letter, 1)
    return True


cdef bint _put_operator(Filter* filter, char letter, size_t* depth) noexcept nogil:
    """Emits the pending operators that take precedence, then pushes this one."""
    cdef Buffer* waiting = &filter.waiting
    cdef char last
    while letter != c"(" and letter != c"!" and waiting.size:
        last = waiting.start[waiting.size - 1]
        if last == c"(":
            if letter == c")":
                waiting.size -= 1
                return True
            break
        if letter != c")" and (_order(last) < _order(letter) or (letter == c"^" and last == c"^")):
            break
        if not _take_waiting(filter, depth):
            return False
    append(waiting, &letter, 1)
    return letter != c")"


cdef bint read_filter(Filter* filter, const char* text, size_t size, size_t* error) noexcept nogil:
    """Compiles an expression. The filter points into `text`, which must not move.

    On a syntax error, returns False and sets `error` to its approximate offset. Call `close_filter` in either
    case.
    """
    cdef Text left
    cdef Operand found
    cdef char letter = 0
    cdef size_t depth = 0, deepest = 0
    left.at, left.end = text, text + size
    error[0] = 0
    while True:
        _pass_space(&left)
        if left.at == left.end or not left.at[0]:  # a zero byte ends it, as in Redis
            break
        letter = _term(filter, &left, letter, &found)
        if not letter or _count(&filter.operands) == TERMS_MAX or filter.waiting.size == TERMS_MAX:
            error[0] = left.at - text if left.at < left.end else 0
            return False
        if letter == VALUE or letter == FIELD:
            append(&filter.operands, &found, sizeof(Operand))
            append(&filter.steps, &letter, 1)
            depth += 1
            deepest = max(deepest, depth)
        elif not _put_operator(filter, letter, &depth):
            return False
    while filter.waiting.size:
        if filter.waiting.start[filter.waiting.size - 1] == c"(" or not _take_waiting(filter, &depth):
            return False
    if depth != 1:
        return False
    reserve(&filter.stack, deepest * sizeof(Operand))
    return True


cdef void close_filter(Filter* filter) noexcept nogil:
    close(&filter.steps)
    close(&filter.operands)
    close(&filter.items)
    close(&filter.waiting)
    close(&filter.stack)


# Evaluation


cdef double _as_number(const Operand* one) noexcept nogil:
    """Converts an operand to a number; 0 if it is not numeric."""
    cdef double number = one.number
    if one.kind == NUMBER:
        return number
    if one.kind > ESCAPED or not read_number(one.text, one.size, one.kind == ESCAPED, &number):
        return 0
    return number


cdef bint _is_true(const Operand* one) noexcept nogil:
    return one.number != 0 if one.kind == NUMBER else one.kind != NOTHING and (one.kind > ESCAPED or one.size)


cdef bint _begins_with(const Operand* one, const char* text, const Operand* start, bint ends) noexcept nogil:
    """Whether the string `start` occurs at `text` within `one`. With `ends`, it must also end `one`."""
    cdef const char* end = one.text + one.size
    cdef const char* wanted = start.text
    while wanted < start.text + start.size:
        if text == end or next_letter(&text, one.kind == ESCAPED) != next_letter(&wanted, start.kind == ESCAPED):
            return False
    return not ends or text == end


cdef bint _is_in_string(const Operand* wanted, const Operand* one) noexcept nogil:
    cdef const char* text = one.text
    while not _begins_with(one, text, wanted, False):
        if text == one.text + one.size:
            return False
        next_letter(&text, one.kind == ESCAPED)
    return True


cdef bint _are_equal(const Operand* one, const Operand* other) noexcept nogil:
    if one.kind == NUMBER and other.kind == NUMBER:
        return one.number == other.number
    if one.kind in (TEXT, ESCAPED) and other.kind in (TEXT, ESCAPED):
        return _begins_with(one, one.text, other, True)
    if one.kind == NOTHING or other.kind == NOTHING:
        return one.kind == other.kind
    return _as_number(one) == _as_number(other)


cdef bint _is_in(const Filter* filter, const Operand* one, const Operand* other) noexcept nogil:
    """Whether `one` is an element of the list `other`, or a substring of the string `other`."""
    cdef Operand rest = other[0], item
    cdef const Operand* items
    cdef size_t at
    if other.kind == OPERANDS:
        items = <const Operand*> filter.items.start + <size_t> other.number
        for at in range(other.size):
            if _are_equal(one, &items[at]):
                return True
    elif other.kind == ITEMS:
        while next_item(&rest, &item):
            if _are_equal(one, &item):
                return True
    elif one.kind in (TEXT, ESCAPED) and other.kind in (TEXT, ESCAPED):
        return _is_in_string(one, other)
    return False


cdef double _outcome(const Filter* filter, char letter, const Operand* one, const Operand* other) noexcept nogil:
    """The result of a binary operator."""
    cdef double first, second
    if letter == c"=":
        return _are_equal(one, other)
    if letter == c"n":
        return not _are_equal(one, other)
    if letter == c"&":
        return _is_true(one) and _is_true(other)
    if letter == c"|":
        return _is_true(one) or _is_true(other)
    if letter == c"i":
        return _is_in(filter, one, other)
    first, second = _as_number(one), _as_number(other)
    if letter == c">":
        return first > second
    if letter == c"g":
        return first >= second
    if letter == c"<":
        return first < second
    if letter == c"l":
        return first <= second
    if letter == c"+":
        return first + second
    if letter == c"-":
        return first - second
    if letter == c"*":
        return first * second
    if letter == c"/":
        return first / second
    return pow(first, second) if letter == c"^" else fmod(first, second)


cdef bint is_met(const Filter* filter, const char* json, size_t size) noexcept nogil:
    """Whether the attributes in `json` match the expression."""
    cdef Operand* top = <Operand*> filter.stack.start - 1
    cdef const Operand* operand = <const Operand*> filter.operands.start
    cdef size_t step
    cdef char letter
    for step in range(filter.steps.size):
        letter = filter.steps.start[step]
        if letter == VALUE or letter == FIELD:
            top += 1
            if letter == VALUE:
                top[0] = operand[0]
            elif not find_field(json, size, operand.text, operand.size, top):
                return False
            operand += 1
        elif letter == c"!":
            top.number, top.kind = not _is_true(top), NUMBER
        else:
            top -= 1
            top.number, top.kind = _outcome(filter, letter, top, top + 1), NUMBER
    return _is_true(top)
