# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The JSON commands that change values of one type: numbers, booleans, strings and arrays.

All matches of that type change. A path of the new kind gets a list with an answer for each match, and null for a match of
another type. An old path gets the answer for the last match that has the type, or an error if none has.
"""

from libc.math cimport isfinite, pow
from libc.stdint cimport int64_t

from node.engine.command cimport engine_handler
from node.engine.core.numbers cimport parse_integer
from node.engine.json.common cimport (
    ROOT, Change, Job, add_values, apply_changes, find_document, fits_depth, last_arg_or_root, match_at, order_changes, put_made,
    read_argument, read_integer, read_path, refuse, refuse_missing_key, reply_written, run, select,
)
from node.engine.json.containers cimport Splice, bytes_below
from node.engine.json.formats cimport TEXT, read_format, reply_item
from node.engine.json.items cimport (
    CHILDREN_MAX, FALSE_TAG, FAMILY, INTEGER, IS_ARRAY, IS_BOOLEAN, IS_NUMBER, IS_STRING, NULL_TAG, STRING_BYTES_MAX, TRUE_TAG,
    Item, Span, count_in, integer_in, item_at, kind_of, text_in,
)
from node.engine.json.members cimport child_at
from node.engine.json.numbers cimport add_double, add_integer, double_in
from node.engine.json.paths cimport NONE, is_old_path
from node.engine.json.piles cimport add
from node.engine.json.strings cimport begin_string, end_string
from node.engine.json.value cimport Route, splice_on
from node.engine.json.writing cimport write_closing, write_item, write_opening, write_separator
from node.engine.request cimport FOUND, MISSING, Request
from node.engine.rewriting cimport rewrite_args

from node.engine.json.declaring import GROWS, declare
from node.registry.spec import WRITE


cdef extern from * nogil:
    bint add_overflows "__builtin_add_overflow"(int64_t one, int64_t other, int64_t* result)
    bint multiply_overflows "__builtin_mul_overflow"(int64_t one, int64_t other, int64_t* result)


cdef enum:
    # Operations on numbers
    ADD = 0
    MULTIPLY
    RAISE

    # Their outcomes
    FINE = 0
    OVERFLOWS
    NO_NUMBER

cdef const char* NO_BOOLEAN = b"ERR Path '&' does not exist or not a bool"
cdef const char* NO_ARRAY = b"ERR Path '&' does not exist or not an array"
cdef const char* NO_ARRAY_AS_GIVEN = b"ERR Path '%' does not exist or not an array"

# Writes the answer for a match or refuses the request, and returns whether the match is to change
ctypedef bint (*Plan)(Request request, Job* job, Item item, int depth) noexcept nogil


cdef bint _select_all(Request request, Job* job, int path_arg) noexcept nogil:
    cdef int found
    if not read_path(request, job, path_arg):
        return False
    found = find_document(request, job, 1, False)
    return select(request, job, NONE, True) if found == FOUND else found == MISSING and refuse_missing_key(request)


cdef int64_t _last_of(const Job* job, int kinds) noexcept nogil:
    cdef int64_t nth = <int64_t> job.match_count - 1
    while nth >= 0 and not kind_of(match_at(job, nth).item) & kinds:
        nth -= 1
    return nth


cdef int _finish(Request request, Job* job, Change change, const char* event) noexcept nogil:
    if not request.error.size and request.has_memory(job.needed_bytes) and order_changes(job, False):
        apply_changes(job, change)
        request.changed(&job.key, c"d", event)
    return 0


cdef int _update(
    Request request, Job* job, int path_arg, int kinds, Plan plan, Change change, const char* event, const char* no_match
) noexcept nogil:
    cdef size_t nth, start = request.out_bytes
    if not _select_all(request, job, path_arg):
        return 0
    if not job.path.is_old:
        request.reply_length(c"*", job.match_count)
    elif _last_of(job, kinds) < 0:
        return refuse(request, job, no_match, NULL)
    for nth in range(job.match_count):
        if kind_of(match_at(job, nth).item) & kinds:
            if job.path.is_old:
                request.drop_reply(start)
            match_at(job, nth).changes = plan(request, job, match_at(job, nth).item, match_at(job, nth).route.depth)
            if request.error.size:
                return 0
        elif not job.path.is_old:
            request.reply_null()
    return _finish(request, job, change, event)


# Numbers. `job.first` is the operation.


cdef bint _power_overflows(int64_t base, int64_t exponent, int64_t* result) noexcept nogil:
    cdef bint overflows = False
    result[0] = 1
    while exponent:
        if exponent & 1:
            overflows |= multiply_overflows(result[0], base, result)
        exponent >>= 1
        if exponent:
            overflows |= multiply_overflows(base, base, &base)
    return overflows


cdef int _calculate(Job* job, Item number) noexcept nogil:
    """Puts the result in `made`. It is an integer if both operands are."""
    cdef Item operand = item_at(job.values.items.start)
    cdef int64_t integer
    cdef bint overflows
    cdef double one, other
    job.made.size = 0
    if number.tag & FAMILY == INTEGER and operand.tag & FAMILY == INTEGER and (job.first != RAISE or integer_in(operand) >= 0):
        if job.first == ADD:
            overflows = add_overflows(integer_in(number), integer_in(operand), &integer)
        elif job.first == MULTIPLY:
            overflows = multiply_overflows(integer_in(number), integer_in(operand), &integer)
        else:
            overflows = _power_overflows(integer_in(number), integer_in(operand), &integer)
        add_integer(&job.made, integer)
        return OVERFLOWS if overflows else FINE
    one, other = double_in(number), double_in(operand)
    one = one + other if job.first == ADD else one * other if job.first == MULTIPLY else pow(one, other)
    if not isfinite(one):
        return NO_NUMBER
    add_double(&job.made, one)
    return FINE


cdef void _put_result(Job* job, Item number, Route route) noexcept nogil:
    _calculate(job, number)
    put_made(job, number, route)


cdef bint _plan_number(Request request, Job* job, size_t nth) noexcept nogil:
    """Puts the answer in `made`; False after an error."""
    cdef char null = NULL_TAG
    cdef int outcome
    if not kind_of(match_at(job, nth).item) & IS_NUMBER:
        job.made.size = 0
        add(&job.made, &null, 1)
        return True
    match_at(job, nth).changes = True
    outcome = _calculate(job, match_at(job, nth).item)
    if outcome == OVERFLOWS and not request.from_primary:  # Redis lets integers wrap, and its replica must follow
        return request.reply_error(b"ERR numeric overflow")
    return outcome != NO_NUMBER or request.reply_error(b"result is not a number")


cdef int _reply_number(Request request, Item item) noexcept nogil:
    if item.tag == NULL_TAG:
        return request.reply_null()
    return request.reply_integer(integer_in(item)) if item.tag & FAMILY == INTEGER else request.reply_double(double_in(item))


cdef int _operate(Request request, Job* job, int operation, const char* event) noexcept nogil:
    """RESP2 gets JSON text. RESP3 gets a list, even for an old path."""
    cdef int64_t last
    cdef size_t nth
    job.first = operation
    if not _select_all(request, job, 2) or not read_argument(request, job, 3, b"ERR "):
        return 0
    if not kind_of(item_at(job.values.items.start)) & IS_NUMBER:
        return request.reply_error(b"bad input number")
    last = _last_of(job, IS_NUMBER)
    if request.version == 3:
        request.reply_length(c"*", job.match_count)
    elif not job.path.is_old:
        write_opening(&job.writer, c"[")
    elif last < 0:
        return refuse(request, job, b"ERR Path '&' does not exist or does not contains a number", NULL)
    for nth in range(job.match_count):
        if not _plan_number(request, job, nth):
            return 0
        if request.version == 3:
            _reply_number(request, item_at(job.made.start))
        elif not job.path.is_old or <int64_t> nth == last:
            write_separator(&job.writer, job.path.is_old or nth == 0)
            write_item(&job.writer, item_at(job.made.start))
    if request.version == 2:
        if not job.path.is_old:
            write_closing(&job.writer, c"]", False)
        reply_written(request, job)
    return _finish(request, job, _put_result, event)


cdef int _numincrby(Request request, Job* job) noexcept nogil:
    return _operate(request, job, ADD, b"json.numincrby")


cdef int _nummultby(Request request, Job* job) noexcept nogil:
    return _operate(request, job, MULTIPLY, b"json.nummultby")


cdef int _numpowby(Request request, Job* job) noexcept nogil:
    return _operate(request, job, RAISE, b"json.numpowby")


# Booleans and strings


cdef bint _plan_toggle(Request request, Job* job, Item item, int _depth) noexcept nogil:
    if not job.path.is_old:
        request.reply_integer(item.tag == FALSE_TAG)
    elif item.tag == FALSE_TAG:
        request.reply_bulk(b"true", 4)
    else:
        request.reply_bulk(b"false", 5)
    return True


cdef void _put_opposite(Job* job, Item item, Route route) noexcept nogil:
    cdef char tag = TRUE_TAG if item.tag == FALSE_TAG else FALSE_TAG
    add(&job.made, &tag, 1)
    put_made(job, item, route)


cdef int _toggle(Request request, Job* job) noexcept nogil:
    return _update(request, job, 2, IS_BOOLEAN, _plan_toggle, _put_opposite, b"json.toggle", NO_BOOLEAN)


cdef bint _plan_longer(Request request, Job* job, Item item, int _depth) noexcept nogil:
    cdef Item suffix = item_at(job.values.items.start)
    cdef size_t size
    if kind_of(suffix) != IS_STRING:
        write_item(&job.writer, suffix)
        add(&job.writer.text, b"", 1)
        return refuse(request, job, b"WRONGTYPE wrong type of path value - expected string but found #", job.writer.text.start)
    size = text_in(item).size + text_in(suffix).size
    if size > STRING_BYTES_MAX // 2:
        return request.reply_error(b"ERR string exceeds maximum allowed size")
    job.needed_bytes = max(job.needed_bytes + text_in(suffix).size, 4 * size)  # it is copied on its way
    request.reply_integer(size)
    return True


cdef void _put_longer(Job* job, Item item, Route route) noexcept nogil:
    cdef Span suffix = text_in(item_at(job.values.items.start))
    cdef size_t head = begin_string(&job.made)
    add(&job.made, text_in(item).start, text_in(item).size)
    add(&job.made, suffix.start, suffix.size)
    end_string(&job.made, head)
    put_made(job, item, route)


cdef int _strappend(Request request, Job* job) noexcept nogil:
    if request.argc > 4:
        return request.reply_syntax_error()
    return read_argument(request, job, request.argc - 1, b"ERR ") and _update(
        request, job, 2 if request.argc == 4 else <int> ROOT, IS_STRING, _plan_longer, _put_longer, b"json.strappend",
        b"ERR Path '&' does not exist or not a string",
    )


# Arrays


cdef inline int64_t _position(int64_t index, Item array) noexcept nogil:
    return index + <int64_t> count_in(array) if index < 0 else index


cdef inline int64_t _nearest(int64_t index, Item array) noexcept nogil:
    """The position of the element that is nearest to an index."""
    return max(min(_position(index, array), <int64_t> count_in(array) - 1), 0)


cdef bint _plan_append(Request request, Job* job, Item array, int depth) noexcept nogil:
    """`job.second` is the number of values."""
    if count_in(array) + job.second > CHILDREN_MAX:
        return request.reply_error(b"ERR too many elements")
    job.needed_bytes += job.value_bytes
    request.reply_integer(count_in(array) + job.second)
    return fits_depth(request, job, depth + 1)


cdef bint _plan_insert(Request request, Job* job, Item array, int depth) noexcept nogil:
    if not 0 <= _position(job.first, array) <= <int64_t> count_in(array):
        return request.reply_error(b"ERR index out of bounds")
    return _plan_append(request, job, array, depth)


cdef void _insert_at(Job* job, Route route, size_t position) noexcept nogil:
    add_values(job)
    splice_on(&job.key, route, Splice(position, 0, job.second, job.made.start, job.made.size, False, False))


cdef void _append(Job* job, Item array, Route route) noexcept nogil:
    _insert_at(job, route, count_in(array))


cdef void _insert(Job* job, Item array, Route route) noexcept nogil:
    _insert_at(job, route, _position(job.first, array))


cdef bint _read_elements(Request request, Job* job, int first) noexcept nogil:
    cdef int arg
    job.second = request.argc - first
    for arg in range(first, request.argc):
        if not read_argument(request, job, arg, b""):
            return False
    job.value_bytes = job.value_end + bytes_below(job.values.items.start, job.value_end)
    return True


cdef int _arrappend(Request request, Job* job) noexcept nogil:
    return _read_elements(request, job, min(request.argc - 1, 3)) and _update(
        request, job, 2 if request.argc > 3 else <int> ROOT, IS_ARRAY, _plan_append, _append, b"json.arrappend", NO_ARRAY_AS_GIVEN
    )


cdef int _arrinsert(Request request, Job* job) noexcept nogil:
    return read_integer(request, 3, &job.first) and _read_elements(request, job, 4) and _update(
        request, job, 2, IS_ARRAY, _plan_insert, _insert, b"json.arrinsert", NO_ARRAY
    )


cdef void _remove(Job* job, Route route, size_t position, size_t count) noexcept nogil:
    if count:
        splice_on(&job.key, route, Splice(position, count, 0, NULL, 0, False, False))


cdef bint _plan_pop(Request request, Job* job, Item array, int _depth) noexcept nogil:
    if not count_in(array):
        return request.reply_null()
    reply_item(request, job, child_at(array, _nearest(job.first, array)), <int> job.second)
    return True


cdef void _pop(Job* job, Item array, Route route) noexcept nogil:
    _remove(job, route, _nearest(job.first, array), 1)


cdef int _arrpop(Request request, Job* job) noexcept nogil:
    """`job.first` is the index, and `job.second` the format. Before an index, `format` is an old path."""
    cdef int64_t index
    cdef bint has_format = (
        request.argc > 3 and request.arg_is(2, b"format") and not parse_integer(request.argv[3], request.sizes[3], &index)
    )
    cdef int path = 4 if has_format else 2
    job.first, job.second = -1, read_format(request, 3, b"strings") if has_format else <int> TEXT
    if not job.second:
        return 0
    if has_format and (request.argc == path or is_old_path(request.argv[path], request.sizes[path])):
        return request.reply_error(b"ERR FORMAT needs a path that starts with $")
    if request.argc > path + 2:
        return request.reply_syntax_error()
    if request.argc == path + 2 and not read_integer(request, path + 1, &job.first):
        return 0
    _update(request, job, last_arg_or_root(request, path), IS_ARRAY, _plan_pop, _pop, b"json.arrpop", NO_ARRAY)
    if has_format and request.change_count:  # a replica may not know the option, and applies commands in RESP2
        request.rewrite(request.argc - 2)
        rewrite_args(request, 0, 2)
        rewrite_args(request, path, request.argc)
    return 0


cdef size_t _kept_count(const Job* job, Item array) noexcept nogil:
    """How many elements there are from index `job.first` to `job.second`."""
    return max(_nearest(job.second, array) + 1 - max(_position(job.first, array), 0), 0) if count_in(array) else 0


cdef bint _plan_trim(Request request, Job* job, Item array, int _depth) noexcept nogil:
    request.reply_integer(_kept_count(job, array))
    return True


cdef void _trim(Job* job, Item array, Route route) noexcept nogil:
    cdef size_t kept = _kept_count(job, array), first = _nearest(job.first, array)
    _remove(job, route, first + kept, count_in(array) - first - kept)
    _remove(job, route, 0, first)


cdef int _arrtrim(Request request, Job* job) noexcept nogil:
    return read_integer(request, 3, &job.first) and read_integer(request, 4, &job.second) and _update(
        request, job, 2, IS_ARRAY, _plan_trim, _trim, b"json.arrtrim", NO_ARRAY
    )


# Handlers, and their declarations: see node.registry.spec


cdef int json_numincrby(Request request) noexcept nogil:
    return run(request, _numincrby)


cdef int json_nummultby(Request request) noexcept nogil:
    return run(request, _nummultby)


cdef int json_numpowby(Request request) noexcept nogil:
    return run(request, _numpowby)


cdef int json_toggle(Request request) noexcept nogil:
    return run(request, _toggle)


cdef int json_strappend(Request request) noexcept nogil:
    return run(request, _strappend)


cdef int json_arrappend(Request request) noexcept nogil:
    return run(request, _arrappend)


cdef int json_arrinsert(Request request) noexcept nogil:
    return run(request, _arrinsert)


cdef int json_arrpop(Request request) noexcept nogil:
    return run(request, _arrpop)


cdef int json_arrtrim(Request request) noexcept nogil:
    return run(request, _arrtrim)


declare(engine_handler(json_numincrby), b"NUMINCRBY", 4, WRITE, "Adds to the numbers at a path; returns the results.")
declare(engine_handler(json_nummultby), b"NUMMULTBY", 4, WRITE, "Multiplies the numbers at a path; returns the results.")
declare(engine_handler(json_numpowby), b"NUMPOWBY", 4, WRITE, "Raises the numbers at a path to a power; returns the results.")
declare(engine_handler(json_toggle), b"TOGGLE", 3, GROWS, "Negates the booleans at a path; returns the results.", since="2.0.0")
declare(engine_handler(json_strappend), b"STRAPPEND", -3, GROWS, "Appends to the strings at a path; returns their lengths.")
declare(engine_handler(json_arrappend), b"ARRAPPEND", -3, GROWS, "Appends values to the arrays at a path; returns their lengths.")
declare(engine_handler(json_arrinsert), b"ARRINSERT", -5, GROWS, "Inserts values into the arrays at a path; returns their lengths.")
declare(engine_handler(json_arrpop), b"ARRPOP", -2, WRITE, "Removes and returns one element of each array at a path.")
declare(engine_handler(json_arrtrim), b"ARRTRIM", 5, WRITE, "Keeps a range of the arrays at a path; returns their lengths.")
