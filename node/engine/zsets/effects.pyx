# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Propagates the result of a command that stores a sorted set, for options that Redis or Valkey lacks.

As a replica, or as the target of a slot migration, these servers skip a command that they cannot run.
"""

from node.engine.core.doubles cimport DOUBLE_BYTES_MAX, write_double
from node.engine.request cimport Key, Request
from node.engine.zsets.value cimport Cursor, Member, next_member, open_cursor, zset_length

cdef enum:
    MEMBERS_PER_COMMAND = 1024


cdef void propagate_stored(Request request, int arg) noexcept nogil:
    """Propagates DEL and ZADD instead of the request, which has just stored the key in argument `arg`."""
    cdef Key key
    cdef Cursor cursor
    cdef Member member
    cdef char[DOUBLE_BYTES_MAX] score
    cdef int _, count
    if not request.is_followed or not request.change_count:
        return
    request.find(&key, arg)
    request.rewrite_as_del(&key)
    if key.record == NULL:
        return
    open_cursor(&cursor, key.record, 0, zset_length(key.record))
    while cursor.left:
        count = <int> min(cursor.left, MEMBERS_PER_COMMAND)
        request.rewrite(2 + 2 * count)
        request.rewrite_arg(b"ZADD", 4)
        request.rewrite_arg(key.name, key.size)
        for _ in range(count):
            if not next_member(&cursor, &member):
                return
            request.rewrite_arg(score, write_double(score, member.score))
            request.rewrite_arg(member.text, member.size)
