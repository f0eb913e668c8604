# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Sorted set commands on ranges: by rank, by score, or lexicographical.

Every range is converted to a span of ranks, whether it is returned, stored, counted or removed. Score bounds
are parsed like C's strtod, which is more lenient than the parser for other numbers.

If the scores differ, what a lexicographical range selects depends on the encoding, and a replica's may be
another. A write with such a range is then propagated with ranks.

Source: the pages of these commands; t_zset.c of Redis 7.2 for what counts as a bound.
"""

from libc.stdint cimport int64_t
from libc.string cimport strlen

from node.engine.command cimport engine_handler
from node.engine.core.doubles cimport parse_bound
from node.engine.core.numbers cimport write_integer
from node.engine.core.records cimport DOUBLE, new_record
from node.engine.request cimport FOUND, FAILED, Key, Request
from node.engine.core.table cimport hash_of, insert
from node.engine.zsets.common cimport (
    ALONE, WITH_SCORES, drop_if_empty, find_zset, read_zset, reply_span, store_zset,
)
from node.engine.zsets.value cimport (
    Cursor, LexRange, Member, ScoreRange, Span, BigZset, lex_span, new_zset, next_member, open_cursor, order_all, rank_span,
    random_member, remove_span, score_span, zset_length,
)

from node.registry.keyspec import key as key_at
from node.registry.spec import ACCESS, DELETE, DENYOOM, FAST, OW, READONLY, RO, RW, UPDATE, WRITE, compiled


cdef enum:
    STORED_MEMBER_BYTES = 48  # besides its text

cdef enum:  # kinds of ranges
    ANY = 0  # the options decide
    BY_RANK = 1
    BY_SCORE = 2
    BY_LEX = 3


cdef struct Range:  # the parsed arguments of ZRANGE and related commands
    int by
    bint reverse
    int form  # of the reply: ALONE or WITH_SCORES
    int64_t offset, count  # LIMIT; a negative count means unlimited
    int64_t first, last
    ScoreRange scores
    LexRange members


# Bounds


cdef bint _read_score(Request request, int arg, double* score, bint* is_open) noexcept nogil:
    cdef const char* text = request.argv[arg]
    cdef size_t size = request.sizes[arg]
    is_open[0] = size and text[0] == c"("
    if parse_bound(text + is_open[0], size - is_open[0], score):
        return True
    request.reply_error(b"ERR min or max is not a float")
    return False


cdef bint read_scores(Request request, int low, int high, ScoreRange* scores) noexcept nogil:
    """Parses two score bounds; `(` makes a bound exclusive. False if the request is refused."""
    return _read_score(request, low, &scores.low, &scores.low_open) and _read_score(
        request, high, &scores.high, &scores.high_open
    )


cdef bint _read_members(Request request, int low, int high, LexRange* members) noexcept nogil:
    """Parses two lexicographical bounds: `[m` is inclusive, `(m` exclusive, `-` and `+` are unbounded."""
    cdef char first = request.argv[low][0], last = request.argv[high][0]
    cdef size_t first_size = request.sizes[low], last_size = request.sizes[high]
    cdef bint has_low = first_size and (first == c"[" or first == c"("), has_high = last_size and (last == c"[" or last == c"(")
    if not (
        (has_low or (first_size == 1 and (first == c"-" or first == c"+")))
        and (has_high or (last_size == 1 and (last == c"-" or last == c"+")))
    ):
        request.reply_error(b"ERR min or max not valid string range item")
        return False
    members.is_empty = (not has_low and first == c"+") or (not has_high and last == c"-")
    members.low, members.low_size = request.argv[low] + 1 if has_low else NULL, first_size - 1
    members.high, members.high_size = request.argv[high] + 1 if has_high else NULL, last_size - 1
    members.low_open, members.high_open = first == c"(", last == c"("
    return True


# ZRANGE


cdef bint _read_options(Request request, int arg, Range* wanted, bint stores) noexcept nogil:
    """Parses `[BYSCORE|BYLEX] [REV] [WITHSCORES] [LIMIT offset count]` from `arg` on.

    BYSCORE, BYLEX and REV are accepted only if `wanted.by` is ANY.
    """
    cdef bint is_free = wanted.by == ANY
    wanted.form, wanted.offset, wanted.count = ALONE, 0, -1
    while arg < request.argc:
        if not stores and request.arg_is(arg, b"withscores"):
            wanted.form = WITH_SCORES
        elif arg + 2 < request.argc and request.arg_is(arg, b"limit"):
            if not request.integer(arg + 1, &wanted.offset) or not request.integer(arg + 2, &wanted.count):
                return False
            arg += 2
        elif is_free and not wanted.reverse and request.arg_is(arg, b"rev"):
            wanted.reverse = True
        elif is_free and wanted.by == ANY and request.arg_is(arg, b"byscore"):
            wanted.by = BY_SCORE
        elif is_free and wanted.by == ANY and request.arg_is(arg, b"bylex"):
            wanted.by = BY_LEX
        else:
            request.reply_syntax_error()
            return False
        arg += 1
    if wanted.by <= BY_RANK and wanted.count != -1:
        request.reply_error(b"ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX")
    elif wanted.by == BY_LEX and wanted.form:
        request.reply_error(b"ERR syntax error, WITHSCORES not supported in combination with BYLEX")
    return not request.error.size


cdef bint _read_range(Request request, int low, Range* wanted, bint stores) noexcept nogil:
    """Parses two bounds and the options after them; False if the request is refused."""
    cdef int high = low + 1
    if not _read_options(request, low + 2, wanted, stores):
        return False
    if wanted.by <= BY_RANK:
        return request.integer(low, &wanted.first) and request.integer(high, &wanted.last)
    if wanted.reverse:
        low, high = high, low
    if wanted.by == BY_SCORE:
        return read_scores(request, low, high, &wanted.scores)
    return _read_members(request, low, high, &wanted.members)


cdef Span _span(const char* record, const Range* wanted) noexcept nogil:
    """The span of ranks that the range selects."""
    cdef Span found
    cdef int64_t width
    if wanted.by <= BY_RANK:
        return rank_span(record, wanted.first, wanted.last, wanted.reverse)
    found = score_span(record, &wanted.scores) if wanted.by == BY_SCORE else lex_span(record, &wanted.members)
    width = found.stop - found.start
    if wanted.offset < 0 or wanted.offset >= width:
        found.stop = found.start
        return found
    width -= wanted.offset
    if 0 <= wanted.count < width:
        width = wanted.count
    if wanted.reverse:
        found.stop -= wanted.offset
        found.start = found.stop - width
    else:
        found.start += wanted.offset
        found.stop = found.start + width
    return found


cdef int _reply_range(Request request, int by, bint reverse) noexcept nogil:
    cdef Range wanted
    cdef Key key
    cdef int found
    wanted.by, wanted.reverse = by, reverse
    if not _read_range(request, 2, &wanted, False):
        return 0
    found = read_zset(request, &key, 1)
    if found == FOUND:
        reply_span(request, key.record, _span(key.record, &wanted), wanted.reverse, wanted.form)
    return request.reply(b"*0\r\n", 4) if not found else 0


cdef int zrange(Request request) noexcept nogil:
    return _reply_range(request, ANY, False)


cdef int zrevrange(Request request) noexcept nogil:
    return _reply_range(request, BY_RANK, True)


cdef int zrangebyscore(Request request) noexcept nogil:
    return _reply_range(request, BY_SCORE, False)


cdef int zrevrangebyscore(Request request) noexcept nogil:
    return _reply_range(request, BY_SCORE, True)


cdef int zrangebylex(Request request) noexcept nogil:
    return _reply_range(request, BY_LEX, False)


cdef int zrevrangebylex(Request request) noexcept nogil:
    return _reply_range(request, BY_LEX, True)


cdef bint _is_ambiguous(const char* record, const Range* wanted) noexcept nogil:
    """Whether the range is lexicographical although the scores differ."""
    cdef Member first, last
    if wanted.by != BY_LEX:
        return False
    random_member(record, &first, 0)
    random_member(record, &last, zset_length(record) - 1)
    return first.score != last.score


cdef void _rewrite_by_rank(Request request, const char* name, int keys, Span span) noexcept nogil:
    """Propagates the command `name` with the request's first `keys` arguments and the span's ranks."""
    cdef char[20] digits
    cdef int arg
    if span.start == span.stop:
        span.start = span.stop = 1  # the last rank must not be -1
    request.rewrite(keys + 3)
    request.rewrite_arg(name, strlen(name))
    for arg in range(1, keys + 1):
        request.rewrite_arg(request.argv[arg], request.sizes[arg])
    request.rewrite_arg(digits, write_integer(digits, span.start))
    request.rewrite_arg(digits, write_integer(digits, span.stop - 1))


cdef size_t _copy_bytes(const char* record, Span span) noexcept nogil:
    cdef size_t size = STORED_MEMBER_BYTES * (span.stop - span.start)
    cdef Cursor cursor
    cdef Member member
    open_cursor(&cursor, record, span.start, span.stop)
    while next_member(&cursor, &member):
        size += member.size
    return size


cdef int zrangestore(Request request) noexcept nogil:
    cdef Range wanted
    cdef Key key
    cdef Cursor cursor
    cdef Member member
    cdef Span span
    cdef BigZset* stored
    cdef bint is_ambiguous = False
    cdef int found
    wanted.by, wanted.reverse = ANY, False
    if not _read_range(request, 3, &wanted, True):
        return 0
    found = read_zset(request, &key, 2)
    if found == FAILED:
        return 0
    if found:
        span, is_ambiguous = _span(key.record, &wanted), _is_ambiguous(key.record, &wanted)
        if not request.has_memory(_copy_bytes(key.record, span)):
            return 0
    stored = new_zset()
    if found:
        open_cursor(&cursor, key.record, span.start, span.stop)
        while next_member(&cursor, &member):
            insert(
                &stored.table, new_record(member.text, member.size, DOUBLE, <const char*> &member.score, 8, 0, NULL),
                hash_of(member.text, member.size)
            )
        order_all(stored)
    store_zset(request, 1, stored, b"zrangestore")
    if is_ambiguous and request.change_count:
        _rewrite_by_rank(request, b"ZRANGESTORE", 2, span)
    return 0


# Counting and removing


cdef bint _read_simple(Request request, int by, Range* wanted) noexcept nogil:
    """Parses the range of a command that has two bounds and no options."""
    wanted.by, wanted.reverse, wanted.offset, wanted.count = by, False, 0, -1
    if by == BY_RANK:
        return request.integer(2, &wanted.first) and request.integer(3, &wanted.last)
    if by == BY_SCORE:
        return read_scores(request, 2, 3, &wanted.scores)
    return _read_members(request, 2, 3, &wanted.members)


cdef int _reply_count(Request request, int by) noexcept nogil:
    cdef Range wanted
    cdef Key key
    cdef Span span
    cdef int found
    if not _read_simple(request, by, &wanted):
        return 0
    found = read_zset(request, &key, 1)
    if found == FAILED:
        return 0
    span.start = span.stop = 0
    if found:
        span = _span(key.record, &wanted)
    return request.reply_integer(span.stop - span.start)


cdef int zcount(Request request) noexcept nogil:
    return _reply_count(request, BY_SCORE)


cdef int zlexcount(Request request) noexcept nogil:
    return _reply_count(request, BY_LEX)


cdef int _remove(Request request, int by, const char* event) noexcept nogil:
    cdef Range wanted
    cdef Key key
    cdef Span span
    cdef int found
    if not _read_simple(request, by, &wanted):
        return 0
    found = find_zset(request, &key, 1)
    if found == FAILED:
        return 0
    span.start = span.stop = 0
    if found:
        span = _span(key.record, &wanted)
        if span.start != span.stop:
            if _is_ambiguous(key.record, &wanted):
                _rewrite_by_rank(request, b"ZREMRANGEBYRANK", 1, span)
            remove_span(&key, span)
            request.changed(&key, c"z", event)
            drop_if_empty(request, &key)
    return request.reply_integer(span.stop - span.start)


cdef int zremrangebyrank(Request request) noexcept nogil:
    return _remove(request, BY_RANK, b"zremrangebyrank")


cdef int zremrangebyscore(Request request) noexcept nogil:
    return _remove(request, BY_SCORE, b"zremrangebyscore")


cdef int zremrangebylex(Request request) noexcept nogil:
    return _remove(request, BY_LEX, b"zremrangebylex")


# Command declarations: see node.registry.spec


OF_ZSETS = {"group": "sorted-set", "categories": ["sortedset"]}
READS = {"flags": READONLY, "keys": [key_at(1, RO | ACCESS)], "complexity": "O(log N + M), M: members returned", **OF_ZSETS}
COUNTS = {"flags": READONLY | FAST, "keys": [key_at(1, RO | ACCESS)], "complexity": "O(log N)", **OF_ZSETS}
REMOVES = {"flags": WRITE, "keys": [key_at(1, RW | DELETE)], "complexity": "O(log N + M), M: members removed", **OF_ZSETS}

compiled(
    engine_handler(zrange), b"ZRANGE", "Returns the members of a sorted set in a range by rank, score or lexicographical order.",
    arity=-4, since="1.2.0", **READS,
)
compiled(
    engine_handler(zrevrange), b"ZREVRANGE",
    "Returns the members of a sorted set in a range of ranks, counted from the highest score.",
    arity=-4, since="1.2.0", deprecated_since="6.2.0", replaced_by="`ZRANGE` with the `REV` argument", **READS,
)
compiled(
    engine_handler(zrangebyscore), b"ZRANGEBYSCORE", "Returns the members of a sorted set in a range of scores.",
    arity=-4, since="1.0.5", deprecated_since="6.2.0", replaced_by="`ZRANGE` with the `BYSCORE` argument", **READS,
)
compiled(
    engine_handler(zrevrangebyscore), b"ZREVRANGEBYSCORE",
    "Returns the members of a sorted set in a range of scores, highest first.",
    arity=-4, since="2.2.0", deprecated_since="6.2.0", replaced_by="`ZRANGE` with the `REV` and `BYSCORE` arguments", **READS,
)
compiled(
    engine_handler(zrangebylex), b"ZRANGEBYLEX",
    "Returns the members of a sorted set in a lexicographical range; all scores must be equal.",
    arity=-4, since="2.8.9", deprecated_since="6.2.0", replaced_by="`ZRANGE` with the `BYLEX` argument", **READS,
)
compiled(
    engine_handler(zrevrangebylex), b"ZREVRANGEBYLEX",
    "Returns the members of a sorted set in a lexicographical range, in reverse order; all scores must be equal.",
    arity=-4, since="2.8.9", deprecated_since="6.2.0", replaced_by="`ZRANGE` with the `REV` and `BYLEX` arguments", **READS,
)
compiled(
    engine_handler(zrangestore), b"ZRANGESTORE",
    "Stores what ZRANGE would return as a sorted set; returns how many members it has.",
    arity=-5, since="6.2.0", flags=WRITE | DENYOOM, keys=[key_at(1, OW | UPDATE), key_at(2, RO | ACCESS)],
    complexity="O(log N + M), M: members stored", **OF_ZSETS,
)
compiled(
    engine_handler(zcount), b"ZCOUNT", "Returns how many members of a sorted set are in a range of scores.",
    arity=4, since="2.0.0", **COUNTS,
)
compiled(
    engine_handler(zlexcount), b"ZLEXCOUNT",
    "Counts the members of a sorted set in a lexicographical range; all scores must be equal.",
    arity=4, since="2.8.9", **COUNTS,
)
compiled(
    engine_handler(zremrangebyrank), b"ZREMRANGEBYRANK",
    "Removes the members of a sorted set in a range of ranks; returns how many were removed.",
    arity=4, since="2.0.0", **REMOVES,
)
compiled(
    engine_handler(zremrangebyscore), b"ZREMRANGEBYSCORE",
    "Removes the members of a sorted set in a range of scores; returns how many were removed.",
    arity=4, since="1.2.0", **REMOVES,
)
compiled(
    engine_handler(zremrangebylex), b"ZREMRANGEBYLEX",
    "Removes the members of a sorted set in a lexicographical range and returns their number; all scores must be equal.",
    arity=4, since="2.8.9", **REMOVES,
)
