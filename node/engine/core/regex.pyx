# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
r"""Regular expressions for ARGREP: tests whether a pattern matches anywhere in a text, byte by byte.

A pattern is parsed into a tree, and the tree is compiled into an NFA. Each of its steps reads a byte of a
set, forks, or asserts a boundary. A DFA state is a set of steps. States are built on first use and cached
with their transitions, so most bytes take one lookup. A text is read once, forwards: at worst the time is
its length times the size of the NFA, which is limited.

The dialect is that of the TRE library, which redis-server uses, quirks included:
- alternatives and groups may be empty, `(?i)`, `(?n)`, `(?:…)` and `(?#…)` work, and so do `\w \s \d \b \< \> \x41 \x{41} \Q…\E`;
- closing a group after `(?i)` also ends the part that follows the `(?i)`;
- settings for approximate matching in braces are parsed, but the match is still exact;
- `\b` always matches at both ends of a text;
- case-insensitive matching covers escaped letters too, which TRE does only for plain-text patterns;
- a `\Q` at the very end stands for a zero byte.

Source: TRE's syntax page; redis-server 8.8 for the edge cases.
"""

from libc.string cimport memcmp, memcpy, memset, strlen

from node.engine.core.buffer cimport append, close, reserve


cdef enum:
    # Kinds of nodes
    EMPTY = 0
    BYTES = 1  # one of the set `a`
    BORDER = 2  # of the kind `a`
    ROW = 3  # `a`, then `b`
    EITHER = 4
    TIMES = 5  # `a`, from `low` to `high` times; FOREVER: no upper limit
    # Further kinds, for steps only; BYTES and BORDER steps continue at `next`
    FORK = 6  # continues at both `next` and `other`
    FOUND = 7
    NOWHERE = 0  # the first step, a dead end

    FOREVER = -1
    STEPS_MAX = 4096
    EMITTED_MAX = 65536
    STATES_MAX = 256
    REPEATED_MAX = 255

    # Boundaries
    LINE_START = 0
    LINE_END = 1
    WORD_BORDER = 2
    NO_WORD_BORDER = 3
    WORD_START = 4
    WORD_END = 5

    # What precedes or follows a position
    TEXT_EDGE = 0
    LETTER = 1
    OTHER_BYTE = 2

    # Transitions
    UNKNOWN = 0
    MATCHES = 1
    NOTHING = 2  # no match at the END
    FIRST_STATE = 3
    END = 256

    # The pattern's options
    NOCASE = 1
    LINES = 2
    LITERAL = 4

cdef const char* NO_MEMORY = b"Out of memory"
cdef const char* BAD_PATTERN = b"Invalid regexp"
cdef const char* BAD_REPEAT = b"Invalid use of repetition operators"
cdef const char* BAD_BRACES = b"Invalid contents of {}"
cdef const char* NO_BRACE = b"Missing '}'"
cdef const char* NO_BRACKET = b"Missing ']'"
cdef const char* BAD_RANGE = b"Invalid character range"
cdef const char* BAD_CLASS = b"Unknown character class name"


cdef struct Node:
    int kind, a, b, low, high
    bint may_be_empty
    bint has_borders  # on the path that matches the empty string


cdef struct Step:
    int kind, a
    uint32_t next, other


cdef struct Set:
    uint64_t[4] bits


cdef struct State:
    uint32_t start, count  # the range of its steps in `state_steps`
    uint8_t before  # what precedes the position
    uint16_t[BYTES_AND_END] next


cdef struct Parser:
    Regex* regex
    const unsigned char* at
    const unsigned char* end
    int options, depth, groups, reference
    bint allows_errors
    const char* error


# Sets of bytes


cdef inline void _add(Set* set, int byte) noexcept nogil:
    set.bits[byte >> 6] |= <uint64_t> 1 << (byte & 63)


cdef inline bint _has(const Set* set, int byte) noexcept nogil:
    return set.bits[byte >> 6] >> (byte & 63) & 1


cdef inline bint _is_letter(int byte) noexcept nogil:
    return 97 <= (byte | 0x20) <= 122


cdef inline bint _is_word(int byte) noexcept nogil:
    return _is_letter(byte) or 48 <= byte <= 57 or byte == c"_"


cdef inline int _other_case(int byte) noexcept nogil:
    return byte ^ 0x20 if _is_letter(byte) else byte


cdef bint _is_named(const unsigned char* name, size_t size, const char* wanted) noexcept nogil:
    return size == strlen(wanted) and memcmp(name, wanted, size) == 0


cdef bint _add_class(Set* set, const unsigned char* name, size_t size) noexcept nogil:
    """Adds the bytes of a class such as `alpha`; False if the name is unknown."""
    cdef int byte
    cdef bint is_in, is_digit, is_graph
    for byte in range(256):
        is_digit, is_graph = 48 <= byte <= 57, 33 <= byte <= 126
        if _is_named(name, size, b"alnum"):
            is_in = _is_letter(byte) or is_digit
        elif _is_named(name, size, b"alpha"):
            is_in = _is_letter(byte)
        elif _is_named(name, size, b"blank"):
            is_in = byte == c" " or byte == c"\t"
        elif _is_named(name, size, b"cntrl"):
            is_in = byte < 32 or byte == 127
        elif _is_named(name, size, b"digit"):
            is_in = is_digit
        elif _is_named(name, size, b"graph"):
            is_in = is_graph
        elif _is_named(name, size, b"lower"):
            is_in = 97 <= byte <= 122
        elif _is_named(name, size, b"print"):
            is_in = is_graph or byte == c" "
        elif _is_named(name, size, b"punct"):
            is_in = is_graph and not _is_letter(byte) and not is_digit
        elif _is_named(name, size, b"space"):
            is_in = byte == c" " or 9 <= byte <= 13
        elif _is_named(name, size, b"upper"):
            is_in = 65 <= byte <= 90
        elif _is_named(name, size, b"xdigit"):
            is_in = is_digit or 97 <= (byte | 0x20) <= 102
        else:
            return False
        if is_in:
            _add(set, byte)
    return True


# Parsing. On a syntax error these set `error`, and their return value is meaningless.


cdef int _node(Parser* parser, int kind, int a, int b) noexcept nogil:
    cdef const Node* nodes = <const Node*> parser.regex.nodes.start
    cdef Node node
    node.kind, node.a, node.b, node.low, node.high = kind, a, b, 0, 0
    node.may_be_empty, node.has_borders = kind != BYTES, kind == BORDER
    if kind == ROW:
        node.may_be_empty = nodes[a].may_be_empty and nodes[b].may_be_empty
        node.has_borders = nodes[a].has_borders or nodes[b].has_borders
    elif kind == EITHER:
        node.may_be_empty = nodes[a].may_be_empty or nodes[b].may_be_empty
        node.has_borders = nodes[a if nodes[a].may_be_empty else b].has_borders
    elif kind == TIMES:
        node.has_borders = nodes[a].has_borders and nodes[a].may_be_empty
    append(&parser.regex.nodes, &node, sizeof(node))
    return <int> (parser.regex.nodes.size // sizeof(Node)) - 1


cdef int _bytes_node(Parser* parser, Set* set) noexcept nogil:
    append(&parser.regex.sets, set, sizeof(Set))
    return _node(parser, BYTES, <int> (parser.regex.sets.size // sizeof(Set)) - 1, 0)


cdef int _byte_node(Parser* parser, int byte, bint nocase) noexcept nogil:
    cdef Set set
    memset(&set, 0, sizeof(set))
    if byte < 256:
        _add(&set, byte)
        if nocase:
            _add(&set, _other_case(byte))
    return _bytes_node(parser, &set)


cdef int _failed(Parser* parser, const char* error) noexcept nogil:
    if parser.error == NULL:
        parser.error = error
    return 0


cdef inline bint _sees(const Parser* parser, int ahead, char byte) noexcept nogil:
    return parser.at + ahead < parser.end and parser.at[ahead] == <unsigned char> byte


cdef int _pattern(Parser* parser) noexcept nogil:
    """Parses branches separated by `|`, up to the end or past the parenthesis that closes a group."""
    cdef int found = _branch(parser)
    while parser.error == NULL and parser.at < parser.end and not parser.options & LITERAL:
        if parser.at[0] == c"|":
            parser.at += 1
            found = _node(parser, EITHER, found, _branch(parser))
            continue
        if parser.at[0] == c")":
            parser.at += 1
        break
    return found


cdef int _branch(Parser* parser) noexcept nogil:
    cdef int found = _piece(parser)
    while parser.error == NULL and parser.at < parser.end:
        if not parser.options & LITERAL:
            if parser.at[0] == c"|":
                break
            if parser.at[0] == c")" and parser.depth > 0:
                parser.depth -= 1
                break
        found = _node(parser, ROW, found, _piece(parser))
    return found


cdef int _times(Parser* parser, int node, int low, int high) noexcept nogil:
    cdef int found = _node(parser, TIMES, node, 0)
    cdef Node* made = <Node*> parser.regex.nodes.start + found
    made.low, made.high = low, high
    made.may_be_empty = low <= 0 or _node_at(parser.regex, node).may_be_empty
    return found


cdef int _piece(Parser* parser) noexcept nogil:
    """Parses an atom and its quantifiers."""
    cdef int found
    cdef unsigned char sign
    if parser.options & LITERAL:
        return _atom(parser)
    found = _atom(parser)
    while parser.error == NULL and parser.at < parser.end and not parser.options & LITERAL:
        sign = parser.at[0]
        if sign == c"{":
            parser.at += 1
            found = _braces(parser, found)
        elif sign == c"*" or sign == c"+" or sign == c"?":
            parser.at += 1
            _end_repeat(parser)
            found = _times(parser, found, sign == c"+", 1 if sign == c"?" else FOREVER)
        else:
            break
    return found


cdef void _end_repeat(Parser* parser) noexcept nogil:
    """Skips the `?` of a lazy quantifier, which affects only what is matched, not whether."""
    if _sees(parser, 0, c"?"):
        parser.at += 1
    elif _sees(parser, 0, c"*") or _sees(parser, 0, c"+"):
        _failed(parser, BAD_REPEAT)


cdef int _number(Parser* parser) noexcept nogil:
    """Parses a number; -1 if there is none."""
    cdef int number = -1
    while parser.at < parser.end and 48 <= parser.at[0] <= 57:
        number = min(max(number, 0) * 10 + parser.at[0] - 48, 1 << 24)
        parser.at += 1
    return number


cdef int _braces(Parser* parser, int node) noexcept nogil:
    """Parses a repetition count: `{2}`, `{2,}`, `{2,5}`."""
    cdef const unsigned char* start = parser.at
    cdef int low = _number(parser), high = low
    if _sees(parser, 0, c","):
        parser.at += 1
        high = _number(parser)
    if high >= 0 and low > high:
        return _failed(parser, BAD_BRACES)
    if high > REPEATED_MAX:
        return _failed(parser, b"Maximum repetition in {} larger than 255")
    _skip_errors_allowed(parser)
    if parser.at >= parser.end:
        return _failed(parser, NO_BRACE)
    if parser.at == start or parser.at[0] != c"}":
        return _failed(parser, BAD_BRACES)
    parser.at += 1
    _end_repeat(parser)
    if not low and not high:
        return _node(parser, EMPTY, 0, 0)
    if low < 0 and high < 0:
        return node
    return _times(parser, node, low, high)


cdef void _skip_errors_allowed(Parser* parser) noexcept nogil:
    """Skips settings for approximate matching, like `~1` or `+1,-1,2i+1d<3`."""
    cdef const unsigned char* start = NULL
    cdef unsigned char sign
    while start != parser.at and parser.error == NULL:
        start = parser.at
        while parser.at + 1 < parser.end:
            sign = parser.at[0]
            if sign == c"+" or sign == c"-" or sign == c"#" or sign == c"~" or sign == c"<":
                parser.at += 1
                _number(parser)
                parser.allows_errors = True
            elif sign == c"," or sign == c" ":
                parser.at += 1
            elif 48 <= sign <= 57:
                _number(parser)
                if not _sees(parser, 0, c"i") and not _sees(parser, 0, c"d") and not _sees(parser, 0, c"s"):
                    _failed(parser, BAD_BRACES)
                    return
                parser.at += 1
            else:
                break


cdef int _atom(Parser* parser) noexcept nogil:
    cdef unsigned char byte
    cdef int found
    cdef Set set
    if parser.at >= parser.end:
        return _byte_node(parser, 0, False) if parser.options & LITERAL else _node(parser, EMPTY, 0, 0)
    byte = parser.at[0]
    if parser.options & LITERAL:
        return _literal(parser)
    if byte == c"(":
        if _sees(parser, 1, c"?"):
            return _extension(parser)
        parser.at += 1
        parser.depth += 1
        parser.groups += 1
        return _pattern(parser)
    if byte == c")" and parser.depth > 0:
        return _node(parser, EMPTY, 0, 0)
    if byte == c"[":
        parser.at += 1
        return _brackets(parser)
    if byte == c"\\":
        return _escape(parser)
    if byte == c"^" or byte == c"$":
        parser.at += 1
        found = _node(parser, BORDER, LINE_START if byte == c"^" else LINE_END, 0)
        return found
    if byte == c".":
        parser.at += 1
        memset(&set, 0xFF, sizeof(set))
        if parser.options & LINES:
            set.bits[0] ^= 1 << 10
        return _bytes_node(parser, &set)
    return _literal(parser)


cdef int _literal(Parser* parser) noexcept nogil:
    cdef unsigned char byte = parser.at[0]
    if parser.options & LITERAL:
        if byte == c"\\" and _sees(parser, 1, c"E"):
            parser.options &= ~LITERAL
            parser.at += 2
            return _piece(parser)
    elif byte == c"*" or byte == c"|" or byte == c"{" or byte == c"+" or byte == c"?":
        return _node(parser, EMPTY, 0, 0)
    parser.at += 1
    return _byte_node(parser, byte, parser.options & NOCASE)


cdef int _extension(Parser* parser) noexcept nogil:
    """Parses `(?i)`, which applies to the rest of the group, `(?i:…)`, and comments."""
    cdef int options = parser.options, before = parser.options, found, bit
    cdef unsigned char byte
    cdef bint is_on = True
    parser.at += 2
    while True:
        if parser.at >= parser.end:
            return _failed(parser, BAD_PATTERN)
        byte = parser.at[0]
        parser.at += 1
        if byte == c"i" or byte == c"n":
            bit = NOCASE if byte == c"i" else LINES
            options = options | bit if is_on else options & ~bit
        elif byte == c"-":
            is_on = False
        elif byte == c":":
            parser.depth += 1
            break
        elif byte == c"#":
            while parser.at < parser.end and parser.at[0] != c")":
                parser.at += 1
            if parser.at == parser.end:
                return _failed(parser, BAD_PATTERN)
            parser.at += 1
            break
        elif byte == c")":
            break
        elif byte != c"r" and byte != c"U":  # these affect only how a match is reported
            return _failed(parser, BAD_PATTERN)
    parser.options = options
    found = _pattern(parser)
    parser.options = before
    return found


cdef int _escape(Parser* parser) noexcept nogil:
    """Parses a backslash escape."""
    cdef unsigned char byte
    cdef int number, digits = 0
    cdef bint is_long
    cdef Set set
    if parser.at + 1 >= parser.end:
        return _failed(parser, b"Trailing backslash")
    byte = parser.at[1]
    parser.at += 2
    memset(&set, 0, sizeof(set))
    if (byte | 0x20) == c"w" or (byte | 0x20) == c"s" or (byte | 0x20) == c"d":
        if (byte | 0x20) == c"w":
            _add_class(&set, b"alnum", 5)
            _add(&set, c"_")
        else:
            _add_class(&set, b"space" if (byte | 0x20) == c"s" else b"digit", 5)
        if not byte & 0x20:
            for number in range(4):
                set.bits[number] = ~set.bits[number]
        return _bytes_node(parser, &set)
    if byte == c"Q":
        parser.options |= LITERAL
        return _atom(parser)
    if byte == c"b" or byte == c"B":
        return _node(parser, BORDER, WORD_BORDER if byte == c"b" else NO_WORD_BORDER, 0)
    if byte == c"<" or byte == c">":
        return _node(parser, BORDER, WORD_START if byte == c"<" else WORD_END, 0)
    if 48 <= byte <= 57:
        parser.reference = max(parser.reference, byte - 48)
        return _node(parser, EMPTY, 0, 0)
    if byte == c"x":  # without digits it is a zero byte
        number, is_long = 0, _sees(parser, 0, c"{")
        parser.at += is_long
        while parser.at < parser.end and (is_long or digits < 2):
            if 48 <= parser.at[0] <= 57:
                number = number * 16 + parser.at[0] - 48
            elif 97 <= (parser.at[0] | 0x20) <= 102:
                number = number * 16 + (parser.at[0] | 0x20) - 87
            else:
                break
            number = min(number, 1 << 24)
            parser.at += 1
            digits += 1
        if is_long:
            if not _sees(parser, 0, c"}"):
                return _failed(parser, NO_BRACE)
            parser.at += 1
        return _byte_node(parser, number, parser.options & NOCASE)
    if byte == c"t":
        byte = c"\t"
    elif byte == c"n":
        byte = c"\n"
    elif byte == c"r":
        byte = c"\r"
    elif byte == c"f":
        byte = 12
    elif byte == c"a":
        byte = 7
    elif byte == c"e":
        byte = 27
    return _byte_node(parser, byte, parser.options & NOCASE)


cdef int _brackets(Parser* parser) noexcept nogil:
    """Parses a bracket expression: `[a-z]`, `[^a-z]`, `[[:alpha:]]`."""
    cdef const unsigned char* start
    cdef const unsigned char* name
    cdef bint is_not = _sees(parser, 0, c"^")
    cdef int low, high, byte
    cdef Set set
    memset(&set, 0, sizeof(set))
    parser.at += is_not
    start = parser.at
    while not (_sees(parser, 0, c"]") and parser.at > start):
        if parser.at >= parser.end:
            return _failed(parser, NO_BRACKET)
        low = high = parser.at[0]
        if parser.at + 2 < parser.end and parser.at[1] == c"-" and parser.at[2] != c"]":
            high = parser.at[2]
            parser.at += 3
            if low > high:
                return _failed(parser, BAD_RANGE)
        elif low == c"[" and (_sees(parser, 1, c".") or _sees(parser, 1, c"=")):
            return _failed(parser, b"Unknown collating element")
        elif low == c"[" and _sees(parser, 1, c":"):
            parser.at += 2
            name = parser.at
            while parser.at < parser.end and parser.at[0] != c":":
                parser.at += 1
            if parser.at == parser.end or not _add_class(&set, name, parser.at - name):
                return _failed(parser, BAD_CLASS)
            parser.at += 2
            continue
        elif low == c"-" and parser.at > start and parser.at + 1 < parser.end and parser.at[1] != c"]":
            return _failed(parser, BAD_RANGE)
        else:
            parser.at += 1
        for byte in range(low, high + 1):
            _add(&set, byte)
    parser.at += 1
    if parser.options & NOCASE:
        for byte in range(65, 91):
            if _has(&set, byte) or _has(&set, byte | 0x20):
                _add(&set, byte)
                _add(&set, byte | 0x20)
    if is_not:
        for byte in range(4):
            set.bits[byte] = ~set.bits[byte]
    return _bytes_node(parser, &set)


# The NFA, built backwards: each part is made once its next step is known. A part that may be empty has a
# single empty path, with the boundary assertions on that path. TRE does the same: there `(^|,)?a` requires a
# boundary before each `a` that has no comma.


cdef uint32_t _step(Regex* regex, int kind, int a, uint32_t next, uint32_t other) noexcept nogil:
    cdef Step step
    step.kind, step.a, step.next, step.other = kind, a, next, other
    append(&regex.steps, &step, sizeof(step))
    return <uint32_t> (regex.steps.size // sizeof(Step)) - 1


cdef inline bint _is_too_big(const Regex* regex) noexcept nogil:
    return regex.steps.size > STEPS_MAX * sizeof(Step) or regex.emitted > EMITTED_MAX


cdef inline Node _node_at(const Regex* regex, int at) noexcept nogil:
    return (<Node*> regex.nodes.start)[at]


cdef uint32_t _fork(Regex* regex, uint32_t next, uint32_t other) noexcept nogil:
    return other if next == NOWHERE else next if other == NOWHERE else _step(regex, FORK, 0, next, other)


cdef uint32_t _pass(Regex* regex, int at, uint32_t next) noexcept nogil:
    """The path to `next` on which a node consumes nothing; NOWHERE if the node must consume input."""
    cdef Node node = _node_at(regex, at)
    if not node.may_be_empty:
        return NOWHERE
    if not node.has_borders or next == NOWHERE:
        return next
    if node.kind == BORDER:
        return _step(regex, BORDER, node.a, next, 0)
    if node.kind == ROW:
        return _pass(regex, node.a, _pass(regex, node.b, next))
    return _pass(regex, node.a if _node_at(regex, node.a).may_be_empty else node.b, next)


cdef uint32_t _take(Regex* regex, int at, uint32_t next) noexcept nogil:
    """The paths to `next` on which a node consumes input."""
    cdef Node node = _node_at(regex, at)
    cdef uint32_t taking
    regex.emitted += 1
    if _is_too_big(regex) or node.kind == EMPTY or node.kind == BORDER:
        return NOWHERE
    if node.kind == BYTES:
        return _step(regex, BYTES, node.a, next, 0)
    if node.kind == EITHER:
        taking = _take(regex, node.a, next)
        return _fork(regex, taking, _take(regex, node.b, next))
    if node.kind == TIMES:
        return _repeat(regex, &node, next)
    taking = _take(regex, node.b, next)
    return _follow(regex, node.a, taking, _fork(regex, taking, _pass(regex, node.b, next)))


cdef uint32_t _follow(Regex* regex, int at, uint32_t taking, uint32_t any_way) noexcept nogil:
    """The paths that consume input: through the node to `any_way`, or past the empty node to `taking`."""
    cdef uint32_t first = _take(regex, at, any_way)
    return _fork(regex, first, _pass(regex, at, taking))


cdef uint32_t _repeat(Regex* regex, const Node* node, uint32_t next) noexcept nogil:
    cdef bint may_be_empty = _node_at(regex, node.a).may_be_empty
    cdef uint32_t taking = NOWHERE, any_way = next, passing = _pass(regex, node.a, next) if may_be_empty else next
    cdef int _
    if node.high == FOREVER:
        any_way = _step(regex, FORK, 0, next, next)
        taking = _take(regex, node.a, any_way)
        (<Step*> regex.steps.start)[any_way].other = taking
        any_way = _fork(regex, taking, passing)
        if node.low == 1:
            return taking
    for _ in range(node.high - node.low):
        taking = _follow(regex, node.a, taking, any_way)
        any_way = _fork(regex, taking, passing)
        if _is_too_big(regex):
            return NOWHERE
    for _ in range(node.low):
        taking = _follow(regex, node.a, taking, any_way)
        any_way = _fork(regex, taking, passing) if may_be_empty else taking
        if _is_too_big(regex):
            return NOWHERE
    return taking


cdef const char* open_regex(Regex* regex, const char* pattern, size_t size, bint nocase) noexcept nogil:
    """Compiles a pattern; returns an error message, or NULL on success."""
    cdef Parser parser
    cdef uint32_t found
    cdef int root
    memset(regex, 0, sizeof(Regex))
    parser.regex, parser.at, parser.end = regex, <const unsigned char*> pattern, <const unsigned char*> pattern + size
    parser.options, parser.depth, parser.groups, parser.reference = NOCASE if nocase else 0, 0, 0, -1
    parser.error, parser.allows_errors = NULL, False
    root = _pattern(&parser)
    if parser.error == NULL and parser.depth > 0:
        parser.error = b"Missing ')'"
    if parser.error == NULL and parser.reference >= 0 and parser.allows_errors:
        parser.error = BAD_PATTERN
    if parser.error == NULL and parser.reference > parser.groups:
        parser.error = b"Invalid back reference"
    if parser.error == NULL:
        regex.has_references = parser.reference >= 0
        _step(regex, EMPTY, 0, 0, 0)
        found = _step(regex, FOUND, 0, 0, 0)
        regex.first = _take(regex, root, found)
        regex.first = _fork(regex, regex.first, _pass(regex, root, found))
        if _is_too_big(regex):
            parser.error = NO_MEMORY
        reserve(&regex.marks, regex.steps.size // sizeof(Step) * sizeof(uint32_t))
        memset(regex.marks.start, 0, regex.marks.capacity)
    return parser.error


cdef void close_regex(Regex* regex) noexcept nogil:
    close(&regex.nodes)
    close(&regex.steps)
    close(&regex.sets)
    close(&regex.states)
    close(&regex.state_steps)
    close(&regex.marks)


# Matching


cdef inline int _side(int byte) noexcept nogil:
    return LETTER if _is_word(byte) else OTHER_BYTE


cdef inline bint _is_border(int kind, int before, int behind) noexcept nogil:
    """Whether a position is a boundary of this kind, given what precedes and follows it."""
    if kind == LINE_START:
        return before == TEXT_EDGE
    if kind == LINE_END:
        return behind == TEXT_EDGE
    if kind == WORD_BORDER:
        return before == TEXT_EDGE or behind == TEXT_EDGE or before != behind
    if kind == NO_WORD_BORDER:
        return before != TEXT_EDGE and behind != TEXT_EDGE and before == behind
    if kind == WORD_START:
        return before != LETTER and behind == LETTER
    return before == LETTER and behind != LETTER


cdef int _state(Regex* regex, const uint32_t* steps, uint32_t count, int before) noexcept nogil:
    """The state for this set of steps, created if it does not exist."""
    cdef State* states = <State*> regex.states.start
    cdef int at, size = <int> (regex.states.size // sizeof(State))
    cdef State state
    for at in range(size):
        if states[at].count == count and states[at].before == before and memcmp(
            <uint32_t*> regex.state_steps.start + states[at].start, steps, count * sizeof(uint32_t)
        ) == 0:
            return at
    memset(&state, 0, sizeof(state))
    state.start, state.count, state.before = <uint32_t> (regex.state_steps.size // sizeof(uint32_t)), count, <uint8_t> before
    append(&regex.state_steps, steps, count * sizeof(uint32_t))
    append(&regex.states, &state, sizeof(state))
    return size


cdef int _lead(Regex* regex, int* at, int byte) noexcept nogil:
    """Computes a state's transition for a byte or END. A full cache keeps only this state, updating `at`."""
    cdef uint32_t[2 * STEPS_MAX + 4] open_steps
    cdef uint32_t[STEPS_MAX + 2] reached
    cdef uint32_t* marks = <uint32_t*> regex.marks.start
    cdef const Step* steps = <Step*> regex.steps.start
    cdef State state = (<State*> regex.states.start)[at[0]]
    cdef uint32_t left = state.count, count = 0, step
    cdef int behind = TEXT_EDGE if byte == END else _side(byte), found = UNKNOWN
    memcpy(open_steps + 1, <uint32_t*> regex.state_steps.start + state.start, left * sizeof(uint32_t))
    open_steps[0] = regex.first  # a match may begin anywhere
    left += 1
    regex.visit += 1
    while left:
        left -= 1
        step = open_steps[left]
        if marks[step] == regex.visit:
            continue
        marks[step] = regex.visit
        if steps[step].kind == FOUND:
            found = MATCHES
            break
        if steps[step].kind == FORK:
            open_steps[left], open_steps[left + 1] = steps[step].next, steps[step].other
            left += 2
        elif steps[step].kind == BORDER:
            if _is_border(steps[step].a, state.before, behind):
                open_steps[left] = steps[step].next
                left += 1
        elif steps[step].kind == BYTES and byte != END and _has(<Set*> regex.sets.start + steps[step].a, byte):
            reached[count] = steps[step].next
            count += 1
    if byte == END:
        found = MATCHES if found == MATCHES else NOTHING
    elif found == UNKNOWN:
        if regex.states.size >= STATES_MAX * sizeof(State):
            memcpy(open_steps, <uint32_t*> regex.state_steps.start + state.start, state.count * sizeof(uint32_t))
            regex.states.size = regex.state_steps.size = 0
            at[0] = _state(regex, open_steps, state.count, state.before)
        found = FIRST_STATE + _state(regex, reached, count, _side(byte))
    (<State*> regex.states.start)[at[0]].next[byte] = <uint16_t> found
    return found


cdef bint regex_finds(Regex* regex, const char* text, size_t size) noexcept nogil:
    """Whether the pattern matches anywhere in a text."""
    cdef const unsigned char* at = <const unsigned char*> text
    cdef const unsigned char* end = at + size
    cdef uint32_t no_step = 0
    cdef int state = _state(regex, &no_step, 0, TEXT_EDGE), next
    while at < end:
        next = (<State*> regex.states.start)[state].next[at[0]]
        if next == UNKNOWN:
            next = _lead(regex, &state, at[0])
        if next == MATCHES:
            return True
        state = next - FIRST_STATE
        at += 1
    next = (<State*> regex.states.start)[state].next[END]
    return (next or _lead(regex, &state, END)) == MATCHES


def regex_matches(bytes pattern not None, bytes text not None, bint nocase=False):
    """Whether a pattern matches anywhere in a text, for Python code.

    Raises ValueError with the reason if the pattern is invalid.
    """
    cdef Regex regex
    cdef const char* error = open_regex(&regex, pattern, len(pattern), nocase)
    cdef bint found = False
    if error == NULL:
        found = regex_finds(&regex, text, len(text))
    close_regex(&regex)
    if error != NULL:
        raise ValueError((<bytes> error).decode())
    return found
