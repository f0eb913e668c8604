# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Propagates the result of a command on sorted sets, if Redis or Valkey lacks the command or its options.

As a replica, or as the target of a slot migration, these servers skip a command that they cannot run.
"""

from node.engine.core.doubles cimport DOUBLE_BYTES_MAX, write_double
from node.engine.request cimport Key, Request
from node.engine.zsets.value cimport Cursor, Member, Span, next_member, open_cursor, zset_length

cdef enum:
    MEMBERS_PER_COMMAND = 1024


cdef void propagate_stored(Request request, int arg) noexcept nogil:
    """Propagates DEL and ZADD instead of the request, which has just stored the key in argument `arg`."""
    cdef Key key
    if not request.is_followed or not request.change_count:
        return
    request.find(&key, arg)
    request.rewrite_as_del(&key)
    if key.record != NULL:
        propagate_members(request, &key, key.record, Span(0, zset_length(key.record)))


cdef void propagate_members(Request request, const Key* key, const char* record, Span span) noexcept nogil:
    """Propagates ZADD to `key`, of a span of the set in `record`."""
    cdef Cursor cursor
    cdef Member member
    cdef int _, count
    open_cursor(&cursor, record, span.start, span.stop)
    while cursor.left and request.is_followed:
        count = <int> min(cursor.left, MEMBERS_PER_COMMAND)
        request.rewrite(2 + 2 * count)
        request.rewrite_arg(b"ZADD", 4)
        request.rewrite_arg(key.name, key.size)
        for _ in range(count):
            if not next_member(&cursor, &member):
                return
            rewrite_member(request, &member)


cdef void rewrite_member(Request request, const Member* member) noexcept nogil:
    """Appends a score and its member to a ZADD."""
    cdef char[DOUBLE_BYTES_MAX] score
    request.rewrite_arg(score, write_double(score, member.score))
    request.rewrite_arg(member.text, member.size)
