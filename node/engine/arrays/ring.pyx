# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Commands that insert after the last insert, also in a ring, and read the latest elements.

An array remembers the index of its last insert, the cursor. ARSEEK moves it; setting elements does not.

A ring does not store its size: it is as long as the array. Resizing keeps the latest elements, going back no
further than the first gap, and stores them in order from index 0.

Source: the pages of these commands; redis-server 8.8 for edge cases.
"""

from libc.stdint cimport int64_t, uint64_t

from node.engine.arrays.cells cimport DIGITS_MAX, Args, read_cell
from node.engine.arrays.common cimport find_array, make_array, parse_index, read_array, reply_index, reply_positions
from node.engine.arrays.value cimport (
    NO_INDEX, BigArray, array_count, array_cursor, array_length, find_element, new_array, put_args, set_cursor, set_elements,
    store_array,
)
from node.engine.command cimport engine_handler
from node.engine.lists.runs cimport Item
from node.engine.core.numbers cimport parse_integer
from node.engine.request cimport FOUND, MISSING, FAILED, Key, Request

from node.engine.arrays.commands import OF_ARRAYS, READS, UPDATES
from node.registry.spec import DENYOOM, FAST, READONLY, WRITE, compiled

cdef enum:
    LAST_CURSOR = -2  # as an unsigned number, the highest valid index


cdef int arinsert(Request request) noexcept nogil:
    cdef Key key
    cdef Args argv
    cdef uint64_t next_index
    if make_array(request, &key, 1) == FAILED:
        return 0
    argv.texts, argv.sizes, argv.count = request.argv + 2, request.sizes + 2, request.argc - 2
    next_index = array_cursor(key.record) + 1  # NO_INDEX wraps to 0
    if argv.count > NO_INDEX - next_index:  # only possible if the array already existed
        return request.reply_error(b"ERR insert index overflow")
    set_elements(&key, &request.db.small, next_index, &argv, next_index + argv.count - 1)
    request.changed(&key, c"a", b"arinsert")
    return reply_index(request, next_index + argv.count - 1)


cdef int arnext(Request request) noexcept nogil:
    cdef Key key
    cdef uint64_t cursor
    cdef int found = read_array(request, &key, 1)
    if found == FAILED:
        return 0
    cursor = array_cursor(key.record) if found else NO_INDEX
    return request.reply_null() if cursor == <uint64_t> LAST_CURSOR else reply_index(request, cursor + 1)


cdef int arseek(Request request) noexcept nogil:
    cdef Key key
    cdef uint64_t index
    cdef int found
    if not parse_index(request, 2, &index):
        return request.reply_error(b"ERR invalid array index")
    found = find_array(request, &key, 1)
    if found == FAILED:
        return 0
    if found:
        set_cursor(&key, index - 1)
        request.changed(&key, c"a", b"arseek")
    return request.reply_integer(found)


# Rings


cdef void _resize_ring(Request request, Key* key, uint64_t size) noexcept nogil:
    """If the ring's size changes, keeps up to `size` of its latest elements, in order from index 0."""
    cdef uint64_t length = array_length(key.record), cursor = array_cursor(key.record), kept = 0, at, nth
    cdef char[DIGITS_MAX] digits
    cdef BigArray* ring
    cdef Args arg
    cdef Item item
    if size == length or (size > length and not 0 < cursor + 1 < length):
        return
    at = length - 1 if cursor == NO_INDEX else cursor % length
    while kept < min(size, length) and find_element(key.record, at, &item):
        kept += 1
        at = (at if at else length) - 1
    ring = new_array(&request.db.small)
    arg.texts, arg.sizes, arg.count = &item.text, &item.size, 1
    for nth in range(kept):
        at = at + 1 if at + 1 < length else 0
        find_element(key.record, at, &item)
        read_cell(&item, digits)
        put_args(ring, &request.db.small, nth, arg)
    ring.cursor = kept - 1
    store_array(key, ring)


cdef int arring(Request request) noexcept nogil:
    cdef Key key
    cdef Args argv
    cdef int64_t size
    cdef uint64_t next_index
    cdef size_t left = request.argc - 3
    cdef int found
    if not parse_integer(request.argv[2], request.sizes[2], &size):
        return request.reply_error(b"ERR invalid size")
    if size <= 0:
        return request.reply_error(b"ERR size must be positive")
    found = make_array(request, &key, 1)
    if found == FAILED:
        return 0
    if found == FOUND:
        _resize_ring(request, &key, size)
    argv.texts, argv.sizes = request.argv + 3, request.sizes + 3
    while left:
        next_index = (array_cursor(key.record) + 1) % <uint64_t> size
        argv.count = min(left, <uint64_t> size - next_index)
        set_elements(&key, &request.db.small, next_index, &argv, next_index + argv.count - 1)
        argv.texts += argv.count
        argv.sizes += argv.count
        left -= argv.count
    request.changed(&key, c"a", b"arring")
    return reply_index(request, array_cursor(key.record))


cdef int arlastitems(Request request) noexcept nogil:
    cdef Key key
    cdef int64_t wanted
    cdef uint64_t count, last, length, wrapped = 0
    cdef int found
    cdef bint is_back = request.argc > 3
    if not parse_integer(request.argv[2], request.sizes[2], &wanted):
        return request.reply_error(b"ERR invalid COUNT")
    if wanted > 0:
        if request.argc > 4:
            return request.reply_error(b"ERR wrong number of arguments for 'arlastitems' command")
        if is_back and not request.arg_is(3, b"rev"):
            return request.reply_syntax_error()
        found = read_array(request, &key, 1)
        if found == FAILED:
            return 0
    if wanted <= 0 or found == MISSING:
        return request.reply(b"*0\r\n", 4)
    count, length, last = min(<uint64_t> wanted, array_count(key.record)), array_length(key.record), array_cursor(key.record)
    if last == NO_INDEX:
        last = length - 1
    if count > last + 1:  # the rest is at the other end
        wrapped = count - last - 1
    request.reply_length(c"*", count)
    if is_back:
        reply_positions(request, key.record, last, last + 1 + wrapped - count)
    if wrapped:
        reply_positions(request, key.record, length - 1 if is_back else length - wrapped, length - wrapped if is_back else length - 1)
    if not is_back:
        reply_positions(request, key.record, last + 1 + wrapped - count, last)
    return 0


compiled(
    engine_handler(arinsert), b"ARINSERT",
    "Inserts elements into an array after the last inserted element; returns the last index written.",
    arity=-3, flags=WRITE | DENYOOM | FAST, keys=UPDATES, complexity="O(M), M: elements given", **OF_ARRAYS,
)
compiled(
    engine_handler(arnext), b"ARNEXT", "Returns the index where the next element will be inserted, or null if no index is left.",
    arity=2, flags=READONLY | FAST, keys=READS, complexity="O(1)", **OF_ARRAYS,
)
compiled(
    engine_handler(arseek), b"ARSEEK", "Sets the index where the next element will be inserted.",
    arity=3, flags=WRITE | FAST, keys=UPDATES, complexity="O(1)", **OF_ARRAYS,
)
compiled(
    engine_handler(arring), b"ARRING",
    "Inserts elements into an array used as a ring buffer of a given size; returns the last index written.",
    arity=-4, flags=WRITE | DENYOOM, keys=UPDATES,
    complexity="O(M), M: elements given; O(N + M) when the ring is resized", **OF_ARRAYS,
)
compiled(
    engine_handler(arlastitems), b"ARLASTITEMS",
    "Returns the most recently inserted elements, oldest first, or newest first with REV.",
    arity=-3, flags=READONLY, keys=READS, complexity="O(M), M: elements returned", **OF_ARRAYS,
)
