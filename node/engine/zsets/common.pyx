# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Helpers shared by the sorted set commands: key lookup, deleting empty sets, replying with members."""

from libc.stdint cimport int64_t
from libc.string cimport memset

from node.engine.core.buffer cimport Buffer, close
from node.engine.core.doubles cimport parse_double
from node.engine.core.items cimport read_item, skip_item
from node.engine.core.memory cimport allocate, free
from node.engine.core.records cimport VALUE, is_big, key_bytes, key_of
from node.engine.request cimport of_type
from node.engine.core.values cimport release
from node.engine.core.ranking cimport Position, entry_in, locate, move_back
from node.engine.zsets.value cimport (
    SMALL_ZSET, Cursor, big_zset, finish_zset, first_item, is_zset, new_zset, next_member, open_cursor, score_in, score_width,
    scores_of, zset_length,
)

cdef enum:
    ON_STACK = 256
    EMPTY_BYTES = 5

cdef const char* EMPTY = b"\0\0\0\0\2"  # no members, and scores of two bytes


# Keys


cdef int read_zset(Request request, Key* key, int arg) noexcept nogil:
    """Looks up the key in argument `arg` for reading: FOUND, MISSING, or FAILED for another type."""
    request.read(key, arg)
    return of_type(request, key, is_zset)


cdef int find_zset(Request request, Key* key, int arg) noexcept nogil:
    """Like `read_zset`, but for writing: counts neither a hit nor a miss."""
    request.find(key, arg)
    return of_type(request, key, is_zset)


cdef void create_zset(Request request, Key* key, int64_t count, int64_t longest) noexcept nogil:
    """Stores an empty set at a missing key, in the encoding for `count` members of up to `longest` bytes."""
    cdef BigZset* zset
    if count <= request.db.small.zset_entries and longest <= request.db.small.zset_value:
        request.put(key, SMALL_ZSET, EMPTY, EMPTY_BYTES)
    else:
        zset = new_zset()
        request.put(key, VALUE, &zset, 8)


cdef void drop_if_empty(Request request, Key* key) noexcept nogil:
    """Removes the key of a set that has lost its last member."""
    if not zset_length(key.record):
        request.remove(key)


cdef int store_zset(Request request, int arg, BigZset* zset, const char* event) noexcept nogil:
    """Stores a result over any old value and replies with its size. An empty result deletes the key."""
    cdef Key key
    cdef Buffer value
    cdef int kind
    cdef Py_ssize_t count = zset.ranking.count
    request.find(&key, arg)
    if not count:
        release(&zset.head)
        if key.record != NULL:
            request.remove(&key)
        return request.reply_integer(0)
    memset(&value, 0, sizeof(Buffer))
    kind = finish_zset(zset, &request.db.small, &value)
    request.put(&key, kind, value.start, value.size)
    close(&value)
    request.changed(&key, c"z", event)
    return request.reply_integer(count)


cdef bint number(Request request, int arg, double* value) noexcept nogil:
    """Parses a float, which may be infinite; refuses the request and returns False if it is invalid."""
    if parse_double(request.argv[arg], request.sizes[arg], value):
        return True
    request.reply_error(b"ERR value is not a valid float")
    return False


# Replies


cdef void reply_member(Request request, const Member* member, int form) noexcept nogil:
    if form == PAIRS or (form == WITH_SCORES and request.version > 2):
        request.reply(b"*2\r\n", 4)
    request.reply_bulk(member.text, member.size)
    if form:
        request.reply_double(member.score)


cdef void reply_span(Request request, const char* record, Span span, bint reverse, int form) noexcept nogil:
    """Replies with the members of a span, in reverse order if `reverse` is set."""
    cdef Cursor cursor
    cdef Member member
    request.reply_length(c"*", (span.stop - span.start) * (2 if form == WITH_SCORES and request.version == 2 else 1))
    if reverse:
        _reply_reversed(request, record, span, form)
        return
    open_cursor(&cursor, record, span.start, span.stop)
    while next_member(&cursor, &member):
        reply_member(request, &member, form)


cdef void _reply_reversed(Request request, const char* record, Span span, int form) noexcept nogil:
    cdef const char* on_stack[ON_STACK]
    cdef const char** items
    cdef const char* item
    cdef Member member
    cdef Position position
    cdef Py_ssize_t _, rank, count = span.stop - span.start
    if not count:
        return
    if is_big(record):
        locate(&big_zset(record).ranking, span.stop - 1, &position)
        for _ in range(count):
            entry = entry_in(&big_zset(record).ranking, &position)
            member.text, member.size, member.score = key_of(entry.record), key_bytes(entry.record), entry.score
            reply_member(request, &member, form)
            move_back(&big_zset(record).ranking, &position)
        return
    items = &on_stack[0] if count <= ON_STACK else <const char**> allocate(count * sizeof(char*))
    item = first_item(record)
    for rank in range(span.stop):
        if rank >= span.start:
            items[rank - span.start] = item
        item = skip_item(item)
    for rank in range(span.stop - 1, span.start - 1, -1):
        read_item(items[rank - span.start], &member.text, &member.size)
        member.score = score_in(scores_of(record), score_width(record), rank)
        reply_member(request, &member, form)
    if items != &on_stack[0]:
        free(items)
