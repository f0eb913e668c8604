# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Compiles a path into a tree of nodes.

The grammar is that of RFC 9535, with what Redis adds: `=~`, a dot before a bracket, more characters in a name after a dot,
and comparisons of queries that match several values. A path that does not start with `$.`, `$[` or a lone `$` is of the old
kind, and is read as if `$` or `$.` preceded it.

A function that reads returns the number of its node, or NONE after an error.
"""

from libc.stdint cimport INT64_MAX, INT64_MIN
from libc.string cimport memcmp, strchr, strlen

from node.engine.json.parsing cimport behind_space, close_parser, open_parser, read_string, read_value
from node.engine.json.piles cimport close_pile, open_pile, room
from node.engine.json.strings cimport add_plain_string, letter_bytes

cdef enum:
    NESTING_MAX = 64  # of parentheses and functions. A filter counts as FILTER_NESTING, since it may walk a whole document
    FILTER_NESTING = 8

cdef int64_t INDEX_MAX = <int64_t> 1 << 53  # higher ones mean the same
cdef const char* SELECTORS = b"'<string>[,<string>,...]', '<number>', ['start:end:steps'], '*'"
cdef const char* OPERANDS = b"'@', '$', <string>, <number>, true, false, null, <function>"
cdef bint[256] _is_in_name
cdef int _letter
for _letter in range(33, 256):
    _is_in_name[_letter] = strchr(b".[]()*,=!<>&|?'\"\\", _letter) == NULL


cdef struct Reader:
    Path* path
    const char* at
    const char* end
    int nesting


cdef int _expected(Reader* reader, const char* what) noexcept nogil:
    reader.path.literals.error, reader.path.literals.error_end = what, reader.at
    return NONE


cdef int _new_node(Reader* reader, int kind, int left, int right, int64_t start) noexcept nogil:
    cdef Pile* nodes = &reader.path.nodes
    (<Node*> room(nodes, sizeof(Node)))[0] = Node(kind, left, right, NONE, NONE, False, start, 0, 1)
    nodes.size += sizeof(Node)
    return <int> (nodes.size // sizeof(Node)) - 1


cdef inline char _peek(Reader* reader) noexcept nogil:
    """The next character after blanks; 0 at the end."""
    reader.at = behind_space(reader.at, reader.end)
    return reader.at[0] if reader.at < reader.end else 0


cdef inline bint _take(Reader* reader, const char* word) noexcept nogil:
    """Skips `word` if it is next."""
    if _peek(reader) != word[0] or <size_t> (reader.end - reader.at) < strlen(word) or memcmp(reader.at, word, strlen(word)):
        return False
    reader.at += strlen(word)
    return True


# Segments


cdef int _read_literal(Reader* reader, int kind) noexcept nogil:
    cdef Parser* literals = &reader.path.literals
    cdef size_t offset = literals.items.size
    cdef char first = _peek(reader)
    cdef const char* end = NULL
    if first == c'"' or first == c"'":
        end = read_string(literals, reader.at + 1, first, True)
    elif first != c"[" and first != c"{":
        end = read_value(literals, reader.at)
    if end == NULL:
        return _expected(reader, SELECTORS if kind == NAME else OPERANDS)
    reader.at = end
    return _new_node(reader, kind, NONE, NONE, offset)


cdef bint _read_index(Reader* reader, int64_t* index) noexcept nogil:
    """Parses an index; False if there is none, and then `index` is unchanged."""
    cdef bint is_negative = _peek(reader) == c"-"
    cdef const char* at = reader.at + is_negative
    cdef int64_t number = 0
    while at < reader.end and c"0" <= at[0] <= c"9":
        number = min(number * 10 + (at[0] & 15), INDEX_MAX)
        at += 1
    if at == reader.at + is_negative:
        return False
    reader.at, index[0] = at, -number if is_negative else number
    return True


cdef int _read_selector(Reader* reader) noexcept nogil:
    cdef int64_t start = 0, end = 0, step = 1
    cdef bint has_start, has_end
    cdef int number
    if _peek(reader) in (c'"', c"'"):
        return _read_literal(reader, NAME)
    if _take(reader, b"*"):
        return _new_node(reader, ALL, NONE, NONE, 0)
    if _take(reader, b"?"):
        number = _read_nested(reader, FILTER_NESTING)
        return NONE if number == NONE else _new_node(reader, FILTER, number, NONE, 0)
    has_start = _read_index(reader, &start)
    if not _take(reader, b":"):
        return _new_node(reader, INDEX, NONE, NONE, start) if has_start else _expected(reader, SELECTORS)
    has_end = _read_index(reader, &end)
    if _take(reader, b":"):
        _read_index(reader, &step)
    number = _new_node(reader, SLICE, NONE, NONE, start if has_start else INT64_MAX if step < 0 else 0)
    node_at(reader.path, number).end = end if has_end else INT64_MIN if step < 0 else INT64_MAX
    node_at(reader.path, number).step = step
    return number


cdef int _read_brackets(Reader* reader) noexcept nogil:
    """Parses the selectors after an opening bracket."""
    cdef int first = _read_selector(reader)
    cdef int last = first, following
    while last != NONE and _take(reader, b","):
        following = _read_selector(reader)
        node_at(reader.path, last).sibling = following
        last = following
    if last == NONE:
        return NONE
    return first if _take(reader, b"]") else _expected(reader, b"',', ']'")


cdef int _read_after_dot(Reader* reader) noexcept nogil:
    cdef const char* start = reader.at
    cdef size_t offset = reader.path.literals.items.size
    cdef int size
    if start < reader.end and (start[0] == c"*" or start[0] == c"["):
        reader.at += 1
        return _read_brackets(reader) if start[0] == c"[" else _new_node(reader, ALL, NONE, NONE, 0)
    while reader.at < reader.end and _is_in_name[<unsigned char> reader.at[0]] and (size := letter_bytes(reader.at, reader.end)):
        reader.at += size
    if reader.at == start:
        return _expected(reader, b"<string>, '*'")
    add_plain_string(&reader.path.literals.items, start, reader.at - start, reader.end)
    return _new_node(reader, NAME, NONE, NONE, offset)


cdef bint _read_segments(Reader* reader, int* first, bint lacks_dot) noexcept nogil:
    """Reads as many as there are; `first` is NONE for none."""
    cdef int last = NONE, segment
    cdef bint descends
    first[0] = NONE
    while lacks_dot or _peek(reader) in (c".", c"["):
        descends = not lacks_dot and reader.end - reader.at > 1 and reader.at[0] == reader.at[1] == c"."
        reader.at += (not lacks_dot) + descends
        segment = _read_after_dot(reader) if lacks_dot or (reader.at - 1)[0] == c"." else _read_brackets(reader)
        if segment == NONE:
            return False
        node_at(reader.path, segment).descends = descends
        if last == NONE:
            first[0] = segment
        else:
            node_at(reader.path, last).next_segment = segment
        last, lacks_dot = segment, False
    return True


# Filters


cdef int _with_pattern(Reader* reader, int kind, int left, int right) noexcept nogil:
    if reader.path.pattern_count == PATTERNS_MAX:
        return _expected(reader, b"at most 16 regular expressions")
    reader.path.pattern_count += 1
    return _new_node(reader, kind, left, right, reader.path.pattern_count - 1)


cdef int _read_call(Reader* reader, int kind) noexcept nogil:
    """Reads a function's arguments; `at` is after the opening parenthesis."""
    cdef int left, right = NONE
    if reader.nesting >= NESTING_MAX:
        return _expected(reader, b"less nesting")
    reader.nesting += 1
    left = _read_operand(reader)
    if left == NONE:
        return NONE
    if kind in (COUNT, ONLY) and node_at(reader.path, left).kind not in (RELATIVE, ABSOLUTE):
        return _expected(reader, b"'@', '$'")
    if kind >= SEARCHES:
        right = _read_operand(reader) if _take(reader, b",") else _expected(reader, b"','")
        if right == NONE:
            return NONE
    reader.nesting -= 1
    if not _take(reader, b")"):
        return _expected(reader, b"')'")
    return _with_pattern(reader, kind, left, right) if kind >= SEARCHES else _new_node(reader, kind, left, NONE, 0)


cdef int _read_operand(Reader* reader) noexcept nogil:
    cdef int kind = RELATIVE if _take(reader, b"@") else ABSOLUTE if _take(reader, b"$") else NONE
    cdef int first = NONE
    if kind != NONE:
        return _new_node(reader, kind, first, NONE, 0) if _read_segments(reader, &first, False) else NONE
    kind = LENGTH if _take(reader, b"length(") else COUNT if _take(reader, b"count(") else ONLY if _take(reader, b"value(") else NONE
    return _read_literal(reader, LITERAL) if kind == NONE else _read_call(reader, kind)


cdef int _read_comparison(Reader* reader, bint is_negated) noexcept nogil:
    """Reads that, or a query alone. Only the query may follow a `!`."""
    cdef int left = _read_operand(reader), right, kind = NONE
    cdef char first = _peek(reader)
    if left == NONE:
        return NONE
    if is_negated:
        pass
    elif _take(reader, b"==") or _take(reader, b"!="):
        kind = EQUAL
    elif _take(reader, b"=~"):
        kind = SEARCHES
    elif _take(reader, b"<=") or _take(reader, b">="):
        kind = NOT_MORE
    elif _take(reader, b"<") or _take(reader, b">"):
        kind = LESS
    if kind == NONE:
        return left if node_at(reader.path, left).kind in (RELATIVE, ABSOLUTE) else _expected(reader, b"<comparison>")
    right = _read_operand(reader)
    if right == NONE:
        return NONE
    if kind == SEARCHES:
        return _with_pattern(reader, kind, left, right)
    left = _new_node(reader, kind, right, left, 0) if first == c">" else _new_node(reader, kind, left, right, 0)
    return _new_node(reader, NOT, left, NONE, 0) if first == c"!" else left


cdef int _read_condition(Reader* reader) noexcept nogil:
    cdef bint is_negated = _take(reader, b"!")
    cdef int number
    if _take(reader, b"("):
        number = _read_nested(reader, 1)
        if number != NONE and not _take(reader, b")"):
            return _expected(reader, b"and, or, ')'")
    elif _take(reader, b"match("):
        number = _read_call(reader, MATCHES)
    elif _take(reader, b"search("):
        number = _read_call(reader, SEARCHES)
    else:
        number = _read_comparison(reader, is_negated)
    return _new_node(reader, NOT, number, NONE, 0) if is_negated and number != NONE else number


cdef int _read_list(Reader* reader, int kind) noexcept nogil:
    """Reads conditions joined by `||` (ANY_OF) or by `&&` (ALL_OF)."""
    cdef int first = NONE, last = NONE, number
    while first == NONE or (_take(reader, b"||") if kind == ANY_OF else _take(reader, b"&&")):
        number = _read_list(reader, ALL_OF) if kind == ANY_OF else _read_condition(reader)
        if number == NONE:
            return NONE
        if first == NONE:
            first = number
        else:
            node_at(reader.path, last).sibling = number
        last = number
    return first if first == last else _new_node(reader, kind, first, NONE, 0)


cdef int _read_nested(Reader* reader, int nesting) noexcept nogil:
    cdef int number
    if reader.nesting + nesting > NESTING_MAX:
        return _expected(reader, b"less nesting")
    reader.nesting += nesting
    number = _read_list(reader, ANY_OF)
    reader.nesting -= nesting
    return number


# The whole


cdef bint open_path(Path* path, const char* text, size_t size) noexcept nogil:
    """Compiles a path; False if it is invalid. Call `close_path` in either case."""
    cdef Reader reader = Reader(path, text, text + size, 0)
    cdef const Node* node
    cdef int segment
    open_pile(&path.nodes)
    open_parser(&path.literals)
    path.literals.end = reader.end
    path.first, path.last, path.depth, path.pattern_count, path.is_static = NONE, NONE, 0, 0, True
    path.is_old = is_old_path(text, size)
    if size == 1 and text[0] in (c"$", c"."):
        return True
    if size > PATH_BYTES_MAX:
        return _expected(&reader, b"a path of at most 65536 bytes") != NONE
    reader.at += not path.is_old
    if not _read_segments(&reader, &path.first, path.is_old and not (size and text[0] == c".")):
        return False
    if reader.at != reader.end:
        return _expected(&reader, b"'.', '['") != NONE
    segment = path.first
    while segment != NONE:
        node = node_at(path, segment)
        path.is_static &= node.kind <= INDEX and node.sibling == NONE and not node.descends
        path.last, segment = segment, node.next_segment
        path.depth += 1
    return True


cdef void close_path(Path* path) noexcept nogil:
    close_pile(&path.nodes)
    close_parser(&path.literals)
