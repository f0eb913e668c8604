# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""ARGREP: finds the elements that meet any or all of the given conditions.

Source: the page of ARGREP; redis-server 8.8 for the order of checks.
"""

from libc.stdint cimport uint64_t
from libc.string cimport memcmp, memset, strlen

from node.engine.arrays.cells cimport DIGITS_MAX, read_cell
from node.engine.arrays.common cimport read_array, read_index, read_limit, reply_element, reply_index
from node.engine.arrays.value cimport NO_INDEX, Walk, array_length, next_element, open_walk
from node.engine.core.buffer cimport Buffer, append, close, reserve
from node.engine.command cimport engine_handler
from node.engine.core.glob cimport matches
from node.engine.lists.runs cimport Item
from node.engine.core.memory cimport allocate, free
from node.engine.core.regex cimport REGEX_BYTES_MAX, Regex, close_regex, open_regex, regex_finds
from node.engine.request cimport FAILED, Key, Request

from node.engine.arrays.commands import OF_ARRAYS, READS
from node.registry.spec import READONLY, compiled


cdef extern from "<string.h>" nogil:
    void* memmem(const void* text, size_t size, const void* wanted, size_t wanted_size)


cdef enum:
    CONDITIONS_MAX = 250
    PIECE_BYTES = 1 << 16

    # Kinds of conditions
    EQUALS = 1
    CONTAINS = 2
    IS_LIKE = 3
    FINDS = 4


cdef struct Condition:
    int kind
    Item wanted  # a text or a pattern; texts are lower-cased for NOCASE
    Regex regex


cdef struct Search:
    Condition* conditions
    int count, regexes  # `regexes`: how many leading conditions may hold an open regex
    bint wants_all, replies_values, nocase
    uint64_t limit
    Buffer wanted  # lower-cased copies of the conditions' texts
    Buffer text  # a lower-cased piece of the current element


cdef inline void _put_lower(Buffer* to, const Item* item) noexcept nogil:
    """Appends the item's text in lower case."""
    cdef char* out = reserve(to, item.size)
    cdef size_t at
    for at in range(item.size):
        out[at] = item.text[at] | 0x20 if 65 <= item.text[at] <= 90 else item.text[at]
    to.size += item.size


# Parsing the request


cdef int _kind(Request request, int arg) noexcept nogil:
    """The kind of condition that argument `arg` starts; 0 if it starts none."""
    if request.arg_is(arg, b"exact"):
        return EQUALS
    if request.arg_is(arg, b"match"):
        return CONTAINS
    if request.arg_is(arg, b"glob"):
        return IS_LIKE
    return FINDS if request.arg_is(arg, b"re") else 0


cdef int _add_condition(Request request, Search* search, int kind, int arg) noexcept nogil:
    cdef Condition* condition = &search.conditions[search.count]
    if search.count == CONDITIONS_MAX:
        return request.reply_error(b"ERR too many predicates, maximum is 250")
    if kind == FINDS and request.sizes[arg] > REGEX_BYTES_MAX:
        return request.reply_error(b"ERR regular expression is too long, maximum is 2048 bytes")
    condition.kind, condition.wanted.text, condition.wanted.size = kind, request.argv[arg], request.sizes[arg]
    search.count += 1
    return 0


cdef void _read_options(Request request, Search* search) noexcept nogil:
    """Parses conditions and options, in any order. May refuse the request."""
    cdef int arg = 4, kind
    while arg < request.argc and not request.error.size:
        kind = _kind(request, arg)
        if kind or request.arg_is(arg, b"limit"):
            if arg + 1 == request.argc:
                request.reply_syntax_error()
            elif kind:
                _add_condition(request, search, kind, arg + 1)
            else:
                read_limit(request, arg + 1, &search.limit)
            arg += 1
        elif request.arg_is(arg, b"withvalues"):
            search.replies_values = True
        elif request.arg_is(arg, b"nocase"):
            search.nocase = True
        elif request.arg_is(arg, b"and") or request.arg_is(arg, b"or"):
            search.wants_all = request.arg_is(arg, b"and")
        else:
            request.reply_syntax_error()
        arg += 1
    if not search.count:
        request.reply_syntax_error()


cdef void _prepare(Request request, Search* search) noexcept nogil:
    """Compiles the regular expressions, and lower-cases the texts for NOCASE. May refuse the request."""
    cdef Condition* condition
    cdef const char* error
    cdef size_t size = 0
    cdef int nth
    for nth in range(search.count):
        size += search.conditions[nth].wanted.size
    if search.nocase:
        if not request.has_memory(5 * size):  # with a piece of twice that size, in buffers that grow by half
            return
        reserve(&search.wanted, size)
    for nth in range(search.count):
        condition = &search.conditions[nth]
        if condition.kind == FINDS:
            if not condition.wanted.size:
                request.reply_error(b"ERR regular expression is empty")
                return
            error = open_regex(&condition.regex, condition.wanted.text, condition.wanted.size, search.nocase)
            search.regexes = nth + 1
            if error != NULL:
                request.reply_error(b"ERR invalid regular expression: ")
                append(&request.error, error, strlen(error))
                return
            if condition.regex.has_references:
                request.reply_error(b"ERR regular expression backreferences are not supported")
                return
        elif search.nocase and condition.kind != IS_LIKE:
            _put_lower(&search.wanted, &condition.wanted)
            condition.wanted.text = search.wanted.start + search.wanted.size - condition.wanted.size


cdef void _close(Search* search) noexcept nogil:
    cdef int nth
    for nth in range(search.regexes):
        if search.conditions[nth].kind == FINDS:
            close_regex(&search.conditions[nth].regex)
    free(search.conditions)
    close(&search.wanted)
    close(&search.text)


# Searching


cdef inline bint _contains(const char* text, size_t size, const Item* wanted) noexcept nogil:
    if size == wanted.size:
        return memcmp(text, wanted.text, size) == 0
    return memmem(text, size, wanted.text, wanted.size) != NULL


cdef inline bint _contains_lower(Buffer* lower, Item rest, const Item* wanted) noexcept nogil:
    """Searches the text in lower case, in overlapping pieces."""
    cdef size_t step = max(<size_t> PIECE_BYTES, wanted.size)
    cdef Item piece
    while True:
        piece.text, piece.size, lower.size = rest.text, min(rest.size, step + wanted.size), 0
        _put_lower(lower, &piece)
        if _contains(lower.start, lower.size, wanted):
            return True
        if piece.size == rest.size:
            return False
        rest.text, rest.size = rest.text + step, rest.size - step


cdef inline bint _meets(Search* search, Condition* condition, const Item* text) noexcept nogil:
    cdef const Item* wanted = &condition.wanted
    if condition.kind == FINDS:
        return regex_finds(&condition.regex, text.text, text.size)
    if condition.kind == IS_LIKE:
        return matches(wanted.text, wanted.size, text.text, text.size, search.nocase)
    if text.size < wanted.size or (condition.kind == EQUALS and text.size != wanted.size):
        return False
    return _contains_lower(&search.text, text[0], wanted) if search.nocase else _contains(text.text, text.size, wanted)


cdef bint _is_found(Search* search, Item text) noexcept nogil:
    cdef char[DIGITS_MAX] digits
    cdef int nth
    read_cell(&text, digits)
    for nth in range(search.count):
        if _meets(search, &search.conditions[nth], &text) != search.wants_all:
            return not search.wants_all
    return search.wants_all


cdef bint _read_bound(Request request, int arg, uint64_t* index, bint* is_end) noexcept nogil:
    """Parses an index, or `-` or `+` for the first or last one; False if the request is refused."""
    is_end[0] = request.arg_is(arg, b"+")
    index[0] = 0
    return is_end[0] or request.arg_is(arg, b"-") or read_index(request, arg, index)


cdef void _reply_found(Request request, Search* search, Walk* walk) noexcept nogil:
    cdef size_t position = request.out_bytes
    cdef uint64_t index, replied = 0
    cdef Item item
    while replied < search.limit and next_element(walk, &index, &item):
        if _is_found(search, item):
            if search.replies_values:
                request.reply(b"*2\r\n", 4)
            reply_index(request, index)
            if search.replies_values:
                reply_element(request, &item)
            replied += 1
    request.put_head(position, c"*", replied)


cdef int argrep(Request request) noexcept nogil:
    cdef Key key
    cdef Search search
    cdef Walk walk
    cdef uint64_t start, stop, last
    cdef bint starts_last, stops_last
    cdef int found
    if not _read_bound(request, 2, &start, &starts_last) or not _read_bound(request, 3, &stop, &stops_last):
        return 0
    memset(&search, 0, sizeof(search))
    search.limit = NO_INDEX
    search.conditions = <Condition*> allocate(min(request.argc // 2, CONDITIONS_MAX + 1) * sizeof(Condition))
    _read_options(request, &search)
    if not request.error.size:
        _prepare(request, &search)
    if not request.error.size:
        found = read_array(request, &key, 1)
        if found > 0:
            last = array_length(key.record) - 1
            open_walk(&walk, key.record, last if starts_last else start, last if stops_last else stop)
            _reply_found(request, &search, &walk)
        elif found != FAILED:
            request.reply(b"*0\r\n", 4)
    _close(&search)
    return 0


compiled(
    engine_handler(argrep), b"ARGREP",
    "Searches a range of an array by exact value, substring, pattern or regular expression; returns the matching indices.",
    arity=-6, flags=READONLY, keys=READS, complexity="O(M * P), M: bytes in the range, P: length of the patterns", **OF_ARRAYS,
)
