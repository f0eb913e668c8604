# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""List commands that read lists or change them in place. Those that pop elements are in pop.pyx.

Source: the pages of these commands; t_list.c of Redis 7.2 for the order of checks.
"""

from libc.stdint cimport INT64_MAX, int64_t
from libc.string cimport memcmp

from node.engine.command cimport engine_handler
from node.engine.core.counts cimport signed_count
from node.engine.lists.common cimport create_list, drop_if_empty, find_list, read_list
from node.engine.lists.runs cimport Item
from node.engine.lists.value cimport (
    Cursor, SMALL_LIST, Span, drop_ends, index_span, insert_item, item_before, list_length, next_item, open_cursor,
    push_items, remove_items, set_item, shrink, write_new,
)
from node.engine.core.numbers cimport parse_integer
from node.engine.request cimport FOUND, MISSING, FAILED, Key, Request

from node.registry.keyspec import key as key_at
from node.registry.spec import ACCESS, DELETE, DENYOOM, FAST, INSERT, READONLY, RO, RW, UPDATE, WRITE, Trait, compiled


cdef enum:
    NEW_BYTES = 512  # the largest new list that is built in one go


# The ends


cdef int _push(Request request, bint left, bint creates) noexcept nogil:
    cdef Key key
    cdef char[NEW_BYTES] value
    cdef size_t size = 0
    cdef int found = find_list(request, &key, 1)
    if found == FAILED:
        return 0
    if found == MISSING:
        if not creates:
            return request.reply_integer(0)
        size = write_new(
            value, NEW_BYTES, &request.db.small, request.argv + 2, request.sizes + 2, request.argc - 2, left
        )
        if size:
            request.put(&key, SMALL_LIST, value, size)
        else:
            create_list(request, &key)
    if not size:
        push_items(&key, &request.db.small, request.argv + 2, request.sizes + 2, request.argc - 2, left)
    request.changed(&key, c"l", b"lpush" if left else b"rpush")
    return request.reply_integer(list_length(key.record))


cdef int lpush(Request request) noexcept nogil:
    return _push(request, True, True)


cdef int rpush(Request request) noexcept nogil:
    return _push(request, False, True)


cdef int lpushx(Request request) noexcept nogil:
    return _push(request, True, False)


cdef int rpushx(Request request) noexcept nogil:
    return _push(request, False, False)


# Reading


cdef int llen(Request request) noexcept nogil:
    cdef Key key
    cdef int found = read_list(request, &key, 1)
    return 0 if found == FAILED else request.reply_integer(list_length(key.record) if found else 0)


cdef inline bint _is_in(int64_t* index, const char* record) noexcept nogil:
    """Whether the index is in range. A negative index is converted to count from the start."""
    cdef int64_t size = list_length(record)
    if index[0] < 0:
        index[0] += size
    return 0 <= index[0] < size


cdef int lindex(Request request) noexcept nogil:
    cdef Key key
    cdef int64_t index
    cdef Cursor cursor
    cdef Item item = Item(NULL, 0)
    cdef int found = read_list(request, &key, 1)
    if found == FAILED:
        return 0
    if not found:
        return request.reply_null()
    if not request.integer(2, &index):
        return 0
    if not _is_in(&index, key.record):
        return request.reply_null()
    open_cursor(&cursor, key.record, index, 1)
    next_item(&cursor, &item)
    return request.reply_bulk(item.text, item.size)


cdef int lrange(Request request) noexcept nogil:
    cdef Key key
    cdef int64_t first, last
    cdef Span span
    cdef Cursor cursor
    cdef Item item
    cdef int found
    if not request.integer(2, &first) or not request.integer(3, &last):
        return 0
    found = read_list(request, &key, 1)
    if found == FAILED:
        return 0
    if not found:
        return request.reply(b"*0\r\n", 4)
    span = index_span(key.record, first, last)
    request.reply_length(c"*", span.stop - span.start)
    open_cursor(&cursor, key.record, span.start, span.stop - span.start)
    while next_item(&cursor, &item):
        request.reply_bulk(item.text, item.size)
    return 0


cdef struct Search:  # the options of LPOS
    int64_t rank, count, maxlen
    bint replies_all


cdef bint _read_search(Request request, Search* search) noexcept nogil:
    """Parses the options of LPOS; False if the request is refused."""
    cdef int arg
    search.rank, search.count, search.maxlen, search.replies_all = 1, 1, 0, False
    for arg in range(3, request.argc, 2):
        if arg + 1 == request.argc:
            request.reply_syntax_error()
        elif request.arg_is(arg, b"rank"):
            if signed_count(request, arg + 1, &search.rank) and not search.rank:
                request.reply_error(
                    b"ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to "
                    b"start from the end of the list"
                )
        elif request.arg_is(arg, b"count"):
            search.replies_all = True
            if not parse_integer(request.argv[arg + 1], request.sizes[arg + 1], &search.count) or search.count < 0:
                request.reply_error(b"ERR COUNT can't be negative")
        elif request.arg_is(arg, b"maxlen"):
            if not parse_integer(request.argv[arg + 1], request.sizes[arg + 1], &search.maxlen) or search.maxlen < 0:
                request.reply_error(b"ERR MAXLEN can't be negative")
        else:
            request.reply_syntax_error()
        if request.error.size:
            return False
    return True


cdef int lpos(Request request) noexcept nogil:
    cdef Key key
    cdef Search search
    cdef Cursor cursor
    cdef Item item
    cdef int64_t skip, size, seen = 0, replied = 0
    cdef size_t position = request.out_bytes
    cdef int found
    if not _read_search(request, &search):
        return 0
    found = read_list(request, &key, 1)
    if found == FAILED:
        return 0
    if found:
        skip, size = (search.rank if search.rank > 0 else -search.rank) - 1, list_length(key.record)
        open_cursor(
            &cursor, key.record, 0 if search.rank > 0 else size, min(search.maxlen, size) if search.maxlen else size
        )
        while next_item(&cursor, &item) if search.rank > 0 else item_before(&cursor, &item):
            seen += 1
            if item.size != request.sizes[2] or memcmp(item.text, request.argv[2], item.size):
                continue
            if skip:
                skip -= 1
                continue
            request.reply_integer(seen - 1 if search.rank > 0 else size - seen)
            replied += 1
            if replied == search.count:
                break
    if search.replies_all:
        request.put_head(position, c"*", replied)
    elif not replied:
        request.reply_null()
    return 0


# Changes in the middle


cdef int lset(Request request) noexcept nogil:
    cdef Key key
    cdef int64_t index
    cdef Item item
    cdef int found = find_list(request, &key, 1)
    if found == FAILED:
        return 0
    if not found:
        return request.reply_error(b"ERR no such key")
    if not request.integer(2, &index):
        return 0
    if not _is_in(&index, key.record):
        return request.reply_error(b"ERR index out of range")
    item.text, item.size = request.argv[3], request.sizes[3]
    set_item(&key, &request.db.small, index, &item)
    request.changed(&key, c"l", b"lset")
    return request.reply(b"+OK\r\n", 5)


cdef int linsert(Request request) noexcept nogil:
    cdef Key key
    cdef Item pivot, item
    cdef bint behind = request.arg_is(2, b"after")
    cdef int found
    if not behind and not request.arg_is(2, b"before"):
        return request.reply_syntax_error()
    found = find_list(request, &key, 1)
    if found == FAILED:
        return 0
    if not found:
        return request.reply_integer(0)
    pivot.text, pivot.size = request.argv[3], request.sizes[3]
    item.text, item.size = request.argv[4], request.sizes[4]
    if not insert_item(&key, &request.db.small, &pivot, &item, behind):
        return request.reply_integer(-1)
    request.changed(&key, c"l", b"linsert")
    return request.reply_integer(list_length(key.record))


cdef int lrem(Request request) noexcept nogil:
    cdef Key key
    cdef Item item
    cdef int64_t count
    cdef size_t limit, removed = 0
    cdef int found
    if not signed_count(request, 2, &count):
        return 0
    found = find_list(request, &key, 1)
    if found == FAILED:
        return 0
    if found:
        limit = <size_t> count if count > 0 else 0 - <size_t> count if count else <size_t> INT64_MAX
        item.text, item.size = request.argv[3], request.sizes[3]
        removed = remove_items(&key, &request.db.small, &item, limit, count < 0)
        if removed:
            request.changed(&key, c"l", b"lrem")
            drop_if_empty(request, &key)
    return request.reply_integer(removed)


cdef int ltrim(Request request) noexcept nogil:
    """Notifies watchers even if nothing is removed, but then propagates nothing."""
    cdef Key key
    cdef int64_t first, last
    cdef Span span
    cdef Py_ssize_t size
    cdef int found
    if not request.integer(2, &first) or not request.integer(3, &last):
        return 0
    found = find_list(request, &key, 1)
    if found == FAILED:
        return 0
    if found == FOUND:
        size = list_length(key.record)
        span = index_span(key.record, first, last)
        request.changed(&key, c"l", b"ltrim")
        if span.stop - span.start == size:
            request.rewrite(0)
            shrink(&key, &request.db.small)
        else:
            drop_ends(&key, &request.db.small, span.start, size - span.stop)
            drop_if_empty(request, &key)
    return request.reply(b"+OK\r\n", 5)


# Command declarations: see node.registry.spec


OF_LISTS = {"group": "list", "categories": ["list"]}
READS = [key_at(1, RO | ACCESS)]
INSERTS = [key_at(1, RW | INSERT)]

compiled(
    engine_handler(lpush), b"LPUSH",
    "Adds elements to the head of a list, so the last argument ends up first; creates the list if needed.",
    arity=-3, since="1.0.0", flags=WRITE | DENYOOM | FAST, keys=INSERTS, complexity="O(M), M: elements given", **OF_LISTS,
)
compiled(
    engine_handler(rpush), b"RPUSH", "Adds elements to the tail of a list; creates the list if needed.",
    arity=-3, since="1.0.0", flags=WRITE | DENYOOM | FAST, keys=INSERTS, complexity="O(M), M: elements given", **OF_LISTS,
)
compiled(
    engine_handler(lpushx), b"LPUSHX", "Adds elements to the head of a list only if the list exists.",
    arity=-3, since="2.2.0", flags=WRITE | DENYOOM | FAST, keys=INSERTS, complexity="O(M), M: elements given", **OF_LISTS,
)
compiled(
    engine_handler(rpushx), b"RPUSHX", "Adds elements to the tail of a list only if the list exists.",
    arity=-3, since="2.2.0", flags=WRITE | DENYOOM | FAST, keys=INSERTS, complexity="O(M), M: elements given", **OF_LISTS,
)
compiled(
    engine_handler(llen), b"LLEN", "Returns the length of a list, or 0 if the key is missing.",
    arity=2, since="1.0.0", flags=READONLY | FAST, keys=[key_at(1, RO)], complexity="O(1)", **OF_LISTS,
)
compiled(
    engine_handler(lindex), b"LINDEX", "Returns the element of a list at an index; negative indices count from the end.",
    arity=3, since="1.0.0", flags=READONLY, keys=READS, complexity="O(log N)", traits=Trait.SHORT, **OF_LISTS,
)
compiled(
    engine_handler(lrange), b"LRANGE",
    "Returns the elements of a list between two indices, inclusive; negative indices count from the end.",
    arity=4, since="1.0.0", flags=READONLY, keys=READS, complexity="O(log N + M), M: elements returned", **OF_LISTS,
)
compiled(
    engine_handler(lpos), b"LPOS", "Returns the indices of the list elements that equal a value.",
    arity=-3, since="6.0.6", flags=READONLY, keys=READS, complexity="O(N)", **OF_LISTS,
)
compiled(
    engine_handler(lset), b"LSET", "Replaces the element of a list at an index.",
    arity=4, since="1.0.0", flags=WRITE | DENYOOM, keys=[key_at(1, RW | UPDATE)], complexity="O(log N)",
    traits=Trait.SHORT, **OF_LISTS,
)
compiled(
    engine_handler(linsert), b"LINSERT",
    "Inserts an element before or after the first match of a pivot; returns the new length, or -1 if there is no match.",
    arity=5, since="2.2.0", flags=WRITE | DENYOOM, keys=INSERTS, complexity="O(N)", **OF_LISTS,
)
compiled(
    engine_handler(lrem), b"LREM",
    "Removes up to a count of elements that equal a value: from the head, from the tail if negative, or all if 0.",
    arity=4, since="1.0.0", flags=WRITE, keys=[key_at(1, RW | DELETE)], complexity="O(N)", **OF_LISTS,
)
compiled(
    engine_handler(ltrim), b"LTRIM", "Trims a list to the elements between two indices, inclusive.",
    arity=4, since="1.0.0", flags=WRITE, keys=[key_at(1, RW | DELETE)], complexity="O(M), M: elements removed", **OF_LISTS,
)
