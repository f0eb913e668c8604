# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Commands that set, read and remove array elements, and report an array's size.

Source: the pages of these commands; redis-server 8.8 for the order of checks.
"""

from libc.stdint cimport uint64_t

from node.engine.arrays.cells cimport Args
from node.engine.arrays.common cimport (
    POSITIONS_MAX, find_array, make_array, read_array, read_index, read_limit, reply_element, reply_index, reply_positions,
)
from node.engine.arrays.value cimport (
    NO_INDEX, Walk, array_count, array_cursor, array_length, find_element, next_element, open_walk, remove_elements, set_elements,
)
from node.engine.command cimport engine_handler
from node.engine.lists.runs cimport Item
from node.engine.request cimport MISSING, FAILED, Key, Request

from node.registry.keyspec import key as key_at
from node.registry.spec import ACCESS, DELETE, DENYOOM, FAST, READONLY, RO, RW, UPDATE, WRITE, compiled


# Setting


cdef int arset(Request request) noexcept nogil:
    cdef Key key
    cdef Args argv
    cdef uint64_t index, before
    if not read_index(request, 2, &index):
        return 0
    argv.texts, argv.sizes, argv.count = request.argv + 3, request.sizes + 3, request.argc - 3
    if argv.count - 1 > NO_INDEX - 1 - index:
        return request.reply_error(b"ERR array index overflow")
    if make_array(request, &key, 1) == FAILED:
        return 0
    before = array_count(key.record)
    set_elements(&key, &request.db.small, index, &argv, array_cursor(key.record))
    request.changed(&key, c"a", b"arset")
    return request.reply_integer(array_count(key.record) - before)


cdef int armset(Request request) noexcept nogil:
    cdef Key key
    cdef Args arg
    cdef uint64_t index, before
    cdef int at
    if request.argc & 1:
        return request.reply_error(b"ERR wrong number of arguments for 'armset' command")
    for at in range(2, request.argc, 2):
        if not read_index(request, at, &index):
            return 0
    if make_array(request, &key, 1) == FAILED:
        return 0
    before, arg.count = array_count(key.record), 1
    for at in range(2, request.argc, 2):
        read_index(request, at, &index)
        arg.texts, arg.sizes = request.argv + at + 1, request.sizes + at + 1
        set_elements(&key, &request.db.small, index, &arg, array_cursor(key.record))
    request.changed(&key, c"a", b"armset")
    return request.reply_integer(array_count(key.record) - before)


# Reading


cdef int arget(Request request) noexcept nogil:
    cdef Key key
    cdef uint64_t index
    cdef Item item
    cdef int found = read_array(request, &key, 1)
    if found == FAILED or not read_index(request, 2, &index):
        return 0
    if found == MISSING or not find_element(key.record, index, &item):
        return request.reply_null()
    return reply_element(request, &item)


cdef int armget(Request request) noexcept nogil:
    cdef Key key
    cdef uint64_t index
    cdef Item item
    cdef int at, found = read_array(request, &key, 1)
    cdef size_t start = request.out_bytes
    if found == FAILED:
        return 0
    request.reply_length(c"*", request.argc - 2)
    for at in range(2, request.argc):
        if not read_index(request, at, &index):
            request.out_bytes = start
            return 0
        if found == MISSING or not find_element(key.record, index, &item):
            request.reply_null()
        else:
            reply_element(request, &item)
    return 0


cdef int argetrange(Request request) noexcept nogil:
    cdef Key key
    cdef uint64_t start, stop
    if not read_index(request, 2, &start) or not read_index(request, 3, &stop):
        return 0
    if read_array(request, &key, 1) == FAILED:
        return 0
    if max(start, stop) - min(start, stop) >= POSITIONS_MAX:
        return request.reply_error(b"ERR range exceeds maximum of 1000000 items")
    request.reply_length(c"*", max(start, stop) - min(start, stop) + 1)
    reply_positions(request, key.record, start, stop)
    return 0


cdef int arscan(Request request) noexcept nogil:
    cdef Key key
    cdef uint64_t start, stop, index, limit = NO_INDEX, replied = 0
    cdef size_t position
    cdef Walk walk
    cdef Item item
    cdef int found
    if not read_index(request, 2, &start) or not read_index(request, 3, &stop):
        return 0
    if request.argc == 6:
        if not request.arg_is(4, b"limit"):
            return request.reply_syntax_error()
        if not read_limit(request, 5, &limit):
            return 0
    elif request.argc != 4:
        return request.reply_error(b"ERR wrong number of arguments for 'arscan' command")
    found = read_array(request, &key, 1)
    if found == FAILED:
        return 0
    position = request.out_bytes
    if found:
        open_walk(&walk, key.record, start, stop)
        while replied < limit and next_element(&walk, &index, &item):
            request.reply(b"*2\r\n", 4)
            reply_index(request, index)
            reply_element(request, &item)
            replied += 1
    request.put_head(position, c"*", replied)
    return 0


cdef int arlen(Request request) noexcept nogil:
    cdef Key key
    cdef int found = read_array(request, &key, 1)
    return 0 if found == FAILED else reply_index(request, array_length(key.record) if found else 0)


cdef int arcount(Request request) noexcept nogil:
    cdef Key key
    cdef int found = read_array(request, &key, 1)
    return 0 if found == FAILED else request.reply_integer(array_count(key.record) if found else 0)


# Removing


cdef int _remove(Request request, int step, const char* event) noexcept nogil:
    """Removes the elements that the arguments name: single indices if `step` is 1, ranges if it is 2."""
    cdef Key key
    cdef uint64_t low, high, removed = 0
    cdef int at, found
    for at in range(2, request.argc):
        if not read_index(request, at, &low):
            return 0
    found = find_array(request, &key, 1)
    if found == FAILED:
        return 0
    if found:
        at = 2
        while at < request.argc:
            read_index(request, at, &low)
            read_index(request, at + step - 1, &high)
            if array_count(key.record):
                removed += remove_elements(&key, &request.db.small, min(low, high), max(low, high))
            at += step
        if removed:
            request.changed(&key, c"a", event)
            if not array_count(key.record):
                request.remove(&key)
    return request.reply_integer(removed)


cdef int ardel(Request request) noexcept nogil:
    return _remove(request, 1, b"ardel")


cdef int ardelrange(Request request) noexcept nogil:
    if request.argc & 1:
        return request.reply_error(b"ERR wrong number of arguments for 'ardelrange' command")
    return _remove(request, 2, b"ardelrange")


# Command declarations: see node.registry.spec


OF_ARRAYS = {"group": "array", "since": "8.8.0", "categories": ["array"]}
READS = [key_at(1, RO | ACCESS)]
UPDATES = [key_at(1, RW | UPDATE)]
DELETES = [key_at(1, RW | DELETE)]

compiled(
    engine_handler(arset), b"ARSET",
    "Sets consecutive elements of an array, starting at an index; returns how many indices were empty.",
    arity=-4, flags=WRITE | DENYOOM | FAST, keys=UPDATES, complexity="O(M), M: elements given", **OF_ARRAYS,
)
compiled(
    engine_handler(armset), b"ARMSET", "Sets elements of an array at the given indices; returns how many indices were empty.",
    arity=-4, flags=WRITE | DENYOOM | FAST, keys=UPDATES, complexity="O(M), M: elements given", **OF_ARRAYS,
)
compiled(
    engine_handler(arget), b"ARGET", "Returns the element of an array at an index.",
    arity=3, flags=READONLY | FAST, keys=READS, complexity="O(1)", **OF_ARRAYS,
)
compiled(
    engine_handler(armget), b"ARMGET", "Returns the elements of an array at the given indices, null for an empty index.",
    arity=-3, flags=READONLY | FAST, keys=READS, complexity="O(M), M: indices given", **OF_ARRAYS,
)
compiled(
    engine_handler(argetrange), b"ARGETRANGE",
    "Returns the element at each index of a range, null for gaps; in descending order if the first index is higher.",
    arity=4, flags=READONLY, keys=READS, complexity="O(M), M: indices in the range", **OF_ARRAYS,
)
compiled(
    engine_handler(arscan), b"ARSCAN", "Returns the elements between two indices, each with its index, without the gaps.",
    arity=-4, flags=READONLY, keys=READS, complexity="O(M), M: elements in the range", **OF_ARRAYS,
)
compiled(
    engine_handler(arlen), b"ARLEN", "Returns the highest used index of an array plus one.",
    arity=2, flags=READONLY | FAST, keys=READS, complexity="O(1)", **OF_ARRAYS,
)
compiled(
    engine_handler(arcount), b"ARCOUNT", "Returns how many elements an array has.",
    arity=2, flags=READONLY | FAST, keys=READS, complexity="O(1)", **OF_ARRAYS,
)
compiled(
    engine_handler(ardel), b"ARDEL",
    "Removes the elements of an array at the given indices; removes the key if the array becomes empty.",
    arity=-3, flags=WRITE | FAST, keys=DELETES, complexity="O(M), M: indices given", **OF_ARRAYS,
)
compiled(
    engine_handler(ardelrange), b"ARDELRANGE", "Removes the elements in one or more ranges of indices.",
    arity=-4, flags=WRITE, keys=DELETES, complexity="O(M), M: elements removed", **OF_ARRAYS,
)
