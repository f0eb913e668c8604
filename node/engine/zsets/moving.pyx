# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""ZMOVE, BZMOVE and ZMOVEMEMBER: move members with their scores from one sorted set to another.

A member that the destination has gets the source's score. Nothing moves from a key to itself. Servers before
Redis 8.12 lack these commands, so they are propagated as ZADD and a removal.

Source: the documentation and the tests of redis-py 8.2.
"""

from libc.stdint cimport INT64_MAX, int64_t
from libc.string cimport memcmp

from node.engine.command cimport engine_handler
from node.engine.core.buffer cimport Buffer, append, close
from node.engine.core.doubles cimport DOUBLE_BYTES_MAX
from node.engine.core.numbers cimport parse_integer
from node.engine.popping cimport read_final_count
from node.engine.request cimport FAILED, Key, Request
from node.engine.rewriting cimport PROPAGATED_COPIES, rewrite_integer, rewrite_text
from node.engine.zsets.common cimport PAIRS, create_zset, drop_if_empty, find_zset, reply_member, reply_span
from node.engine.zsets.effects cimport propagate_members, rewrite_member
from node.engine.zsets.ranges cimport read_scores
from node.engine.zsets.value cimport (
    Cursor, Member, ScoreRange, Span, find_score, next_member, open_cursor, remove_member, remove_span, score_span, set_score,
    zset_length,
)

from node.registry.keyspec import key as key_at
from node.registry.spec import ACCESS, BLOCKING, DELETE, DENYOOM, RW, UPDATE, WRITE, compiled

cdef enum:
    MEMBER_BYTES = 64  # about what a member takes in a big set, beside its name


cdef struct Move:
    Key source, target
    bint is_same


cdef bint _find_keys(Request request, Move* move) noexcept nogil:
    """False if the request is refused. As in LMOVE, the destination's type matters only if there is a source."""
    move.is_same = request.sizes[1] == request.sizes[2] and memcmp(request.argv[1], request.argv[2], request.sizes[1]) == 0
    if find_zset(request, &move.source, 1) == FAILED:
        return False
    return move.source.record == NULL or find_zset(request, &move.target, 2) != FAILED


cdef inline bint _has_source(const Move* move) noexcept nogil:
    return move.source.record != NULL and not move.is_same


cdef inline size_t _needed_bytes(Request request, size_t member_size) noexcept nogil:
    return MEMBER_BYTES + member_size + (PROPAGATED_COPIES * (member_size + DOUBLE_BYTES_MAX) if request.is_followed else 0)


cdef void _ensure_target(Request request, Move* move, int64_t count) noexcept nogil:
    if move.target.record == NULL:
        create_zset(request, &move.target, count, 0)
        request.find(&move.source, 1)  # its entry may have moved


cdef void _moved(Request request, Move* move, const char* removal_event) noexcept nogil:
    request.changed(&move.target, c"z", b"zadd")
    request.changed(&move.source, c"z", removal_event)
    drop_if_empty(request, &move.source)


# By rank or score


cdef int _move_span(Request request, Move* move, Span span, bint reverse, const char* removal_event) noexcept nogil:
    cdef Cursor cursor
    cdef Member member
    cdef size_t needed_bytes = 0
    open_cursor(&cursor, move.source.record, span.start, span.stop)
    while next_member(&cursor, &member):
        needed_bytes += _needed_bytes(request, member.size)
    if not request.has_memory(needed_bytes):
        return 0
    _ensure_target(request, move, span.stop - span.start)
    open_cursor(&cursor, move.source.record, span.start, span.stop)
    while next_member(&cursor, &member):
        set_score(&move.target, &request.db.small, member.text, member.size, member.score)
    reply_span(request, move.source.record, span, reverse, PAIRS)
    propagate_members(request, &move.target, move.source.record, span)
    request.rewrite(4)
    rewrite_text(request, b"ZREMRANGEBYRANK")
    request.rewrite_arg(move.source.name, move.source.size)
    rewrite_integer(request, span.start)
    rewrite_integer(request, span.stop - 1)
    remove_span(&move.source, span)
    _moved(request, move, removal_event)
    return 0


cdef int _move_end(Request request, bint blocks) noexcept nogil:
    cdef Move move
    cdef int64_t count = 1, length
    cdef bint highest = request.arg_is(3, b"max")
    if not highest and not request.arg_is(3, b"min"):
        return request.reply_syntax_error()
    if (blocks and not request.may_wait_s(4)) or not read_final_count(request, 4 + blocks, &count) or not _find_keys(request, &move):
        return 0
    if not _has_source(&move):
        request.waits = blocks and not move.is_same and not request.in_unit
        return request.reply_null_array()
    length = zset_length(move.source.record)
    count = min(count, length)
    if highest:
        return _move_span(request, &move, Span(length - count, length), True, b"zpopmax")
    return _move_span(request, &move, Span(0, count), False, b"zpopmin")


cdef int zmove(Request request) noexcept nogil:
    cdef Move move
    cdef ScoreRange scores
    cdef int64_t count = INT64_MAX
    if request.argc < 6 or not request.arg_is(3, b"byscore"):
        return _move_end(request, False)
    if not read_scores(request, 4, 5, &scores) or not read_final_count(request, 6, &count) or not _find_keys(request, &move):
        return 0
    cdef Span span = score_span(move.source.record, &scores) if _has_source(&move) else Span(0, 0)
    if span.stop <= span.start:
        return request.reply_null_array()
    span.stop = span.start + min(count, <int64_t> (span.stop - span.start))
    return _move_span(request, &move, span, False, b"zremrangebyscore")


cdef int bzmove(Request request) noexcept nogil:
    return _move_end(request, True)


# By name


cdef int _read_members(Request request, bint* only_new, bint* only_old) noexcept nogil:
    """Parses NX or XX, and the number of members. Returns the argument of the first; 0 if the request is refused."""
    cdef int arg = 3
    cdef int64_t count
    only_new[0] = only_old[0] = False
    while arg < request.argc and (request.arg_is(arg, b"nx") or request.arg_is(arg, b"xx")):
        (only_new if request.arg_is(arg, b"nx") else only_old)[0] = True
        arg += 1
    if only_new[0] and only_old[0]:
        return request.reply_error(b"ERR XX and NX options at the same time are not compatible")
    if request.argc < arg + 2 or not request.arg_is(arg, b"members"):
        return request.reply_syntax_error()
    if not parse_integer(request.argv[arg + 1], request.sizes[arg + 1], &count) or count < 1:
        return request.reply_error(b"ERR Number of members must be a positive integer")
    if count != request.argc - arg - 2:
        return request.reply_error(b"ERR The `nummembers` parameter must match the number of arguments")
    return arg + 2


cdef void _reply_moved(Request request, const Move* move, const Member* members, int count) noexcept nogil:
    """Replies with the members, and propagates their move."""
    cdef int nth
    request.reply_length(c"*", count)
    request.rewrite(2 + 2 * count)
    rewrite_text(request, b"ZADD")
    request.rewrite_arg(move.target.name, move.target.size)
    for nth in range(count):
        reply_member(request, &members[nth], PAIRS)
        rewrite_member(request, &members[nth])
    request.rewrite(2 + count)
    rewrite_text(request, b"ZREM")
    request.rewrite_arg(move.source.name, move.source.size)
    for nth in range(count):
        request.rewrite_arg(members[nth].text, members[nth].size)


cdef int zmovemember(Request request) noexcept nogil:
    cdef Move move
    cdef Member member
    cdef Buffer moved = Buffer(NULL, 0, 0)
    cdef bint only_new, only_old, is_old
    cdef double old_score
    cdef size_t needed_bytes = 0
    cdef int arg, first = _read_members(request, &only_new, &only_old)
    if not first or not _find_keys(request, &move):
        return 0
    if not _has_source(&move):
        return request.reply_null_array()
    for arg in range(first, request.argc):
        needed_bytes += 2 * _needed_bytes(request, request.sizes[arg])  # ZREM names it again
    if not request.has_memory(needed_bytes):
        return 0
    for arg in range(first, request.argc):
        member.text, member.size = request.argv[arg], request.sizes[arg]
        is_old = move.target.record != NULL and find_score(move.target.record, member.text, member.size, &old_score)
        if not (only_new if is_old else only_old) and find_score(move.source.record, member.text, member.size, &member.score):
            _ensure_target(request, &move, 1)
            set_score(&move.target, &request.db.small, member.text, member.size, member.score)
            remove_member(&move.source, member.text, member.size)
            append(&moved, &member, sizeof(Member))
    if not moved.size:
        return request.reply_null_array()
    _reply_moved(request, &move, <const Member*> moved.start, moved.size // sizeof(Member))
    close(&moved)
    _moved(request, &move, b"zrem")
    return 0


# Command declarations: see node.registry.spec


MOVES = {
    "group": "sorted-set", "categories": ["sortedset"], "since": "8.12.0",
    "keys": [key_at(1, RW | ACCESS | DELETE), key_at(2, RW | UPDATE)],
}

compiled(
    engine_handler(zmove), b"ZMOVE", "Moves members by rank or score from a sorted set to another, and returns them.",
    arity=-4, flags=WRITE | DENYOOM, complexity="O(M log N), M: members moved", **MOVES,
)
compiled(
    engine_handler(bzmove), b"BZMOVE", "Moves members from either end of a sorted set to another; blocks while the source is empty.",
    arity=-5, flags=WRITE | BLOCKING | DENYOOM, takes=b"zset", complexity="O(M log N), M: members moved", **MOVES,
)
compiled(
    engine_handler(zmovemember), b"ZMOVEMEMBER", "Moves the given members from a sorted set to another, and returns those that moved.",
    arity=-6, flags=WRITE | DENYOOM, complexity="O(M log N), M: members given", **MOVES,
)
