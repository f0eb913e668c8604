# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Helpers shared by the set commands: looking up sets, removing empty ones, replying with members."""

from node.engine.request cimport of_type
from node.engine.sets.value cimport Cursor, close_draft, finish_draft, is_set, next_member, open_cursor, set_length
from node.engine.core.values cimport release


# Keys


cdef int read_set(Request request, Key* key, int arg) noexcept nogil:
    """Looks up the set in argument `arg` for reading: FOUND, MISSING, or FAILED for another type."""
    request.read(key, arg)
    return of_type(request, key, is_set)


cdef int find_set(Request request, Key* key, int arg) noexcept nogil:
    """Like `read_set`, for write commands: counts neither a hit nor a miss."""
    request.find(key, arg)
    return of_type(request, key, is_set)


cdef bint drop_if_empty(Request request, Key* key) noexcept nogil:
    """Removes the key if its set is empty; returns whether it did."""
    if set_length(key.record):
        return False
    request.remove(key)
    return True


cdef int store_set(Request request, int arg, Draft* draft, const char* event) noexcept nogil:
    """Stores a result over any existing value; an empty result removes the key. Replies with its size."""
    cdef Key key
    cdef const void* value
    cdef size_t size
    cdef int kind
    request.find(&key, arg)
    if draft.count:
        kind = finish_draft(draft, &request.db.small, &value, &size)
        request.put(&key, kind, value, size)
        request.changed(&key, c"s", event)
    elif key.record != NULL:
        request.remove(&key)
    if draft.big != NULL and not draft.count:
        release(&draft.big.head)
    close_draft(draft)
    return request.reply_integer(draft.count)


# Members


cdef void member_at(Request request, int arg, Member* member) noexcept nogil:
    """Makes a `Member` from argument `arg`."""
    member.text, member.size, member.hashed = request.argv[arg], request.sizes[arg], 0


cdef void reply_member(Request request, const Member* member) noexcept nogil:
    if member.text == NULL:
        request.reply_integer_bulk(member.number)
    else:
        request.reply_bulk(member.text, member.size)


cdef void reply_all(Request request, const char* record) noexcept nogil:
    """Replies with every member."""
    cdef Cursor cursor
    cdef Member member
    open_cursor(&cursor, record)
    while next_member(&cursor, &member):
        reply_member(request, &member)
