# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Sorted set commands on single members, and those that pop the first or last members.

Ranges are in ranges.pyx; unions, intersections and differences are in algebra.pyx. Removing the last member
deletes the key.

Source: the pages of these commands; t_zset.c of Redis 7.2 for the order of checks.
"""

from libc.math cimport isnan
from libc.stdint cimport INT64_MAX, int64_t
from libc.stdio cimport snprintf
from libc.string cimport memset

from node.engine.command cimport engine_handler
from node.engine.core.counts cimport signed_count
from node.engine.core.doubles cimport DOUBLE_BYTES_MAX, write_double
from node.engine.core.memory cimport allocate, free
from node.engine.core.numbers cimport is_integral, parse_integer, write_integer
from node.engine.core.random cimport below
from node.engine.popping cimport Wanted, is_refused, read_wanted
from node.engine.core.records cimport double_of, is_big, key_bytes, key_of
from node.engine.request cimport FOUND, MISSING, FAILED, Key, Request
from node.engine.scan cimport Records, Scan, begin_scan, is_wanted, read_cursor
from node.engine.core.table cimport Table
from node.engine.zsets.common cimport (
    ALONE, PAIRS, WITH_SCORES, create_zset, drop_if_empty, find_zset, number, read_zset,
    reply_member, reply_span,
)
from node.engine.zsets.value cimport (
    ADDED, SAME, SMALL_ZSET, Cursor, Member, Span, big_zset, compare_members, find_rank, find_score, make_big, next_member,
    open_cursor, random_member, remove_member, remove_span, set_score, write_small, zset_length,
)

from node.registry.keyspec import counted_keys, key as key_at, keys
from node.registry.spec import (
    ACCESS, BLOCKING, DELETE, DENYOOM, FAST, READONLY, RO, RW, UPDATE, VARIABLE_FLAGS, WRITE, Trait, compiled,
)


cdef enum:
    ON_STACK = 64
    FEW = 16  # a new set with up to this many members is built in one step
    FEW_BYTES = 2048

    REPEATS_MAX = 10000000  # caps ZRANDMEMBER's negative count, so that -9 * 10**18 cannot crash the server


# ZADD


cdef int _option(Request request, int arg) noexcept nogil:
    if request.sizes[arg] > 4:
        return 0
    if request.arg_is(arg, b"nx"):
        return NX
    if request.arg_is(arg, b"xx"):
        return XX
    if request.arg_is(arg, b"gt"):
        return GT
    if request.arg_is(arg, b"lt"):
        return LT
    if request.arg_is(arg, b"ch"):
        return CH
    return INCR if request.arg_is(arg, b"incr") else 0


cdef bint _fit(Request request, int options, int count) noexcept nogil:
    """Whether the options are compatible; if not, refuses the request."""
    if options & NX and options & XX:
        request.reply_error(b"ERR XX and NX options at the same time are not compatible")
    elif (options & GT and options & (NX | LT)) or (options & LT and options & NX):
        request.reply_error(b"ERR GT, LT, and/or NX options at the same time are not compatible")
    elif options & INCR and count > 1:
        request.reply_error(b"ERR INCR option supports a single increment-element pair")
    else:
        return True
    return False


cdef bint _is_wanted(bint is_there, double old, double score, int options) noexcept nogil:
    """Whether the options allow setting this score. `old` is the current score, if the member exists."""
    if not is_there:
        return not options & XX
    return not (options & NX or (options & GT and score <= old) or (options & LT and score >= old))


cdef int zadd(Request request) noexcept nogil:
    return _add(request, 0)


cdef int zincrby(Request request) noexcept nogil:
    return _add(request, INCR)


cdef int _add(Request request, int options) noexcept nogil:
    cdef double[ON_STACK] on_stack
    cdef double* scores
    cdef int at = 2, option = _option(request, 2), count, nth
    while option:
        options |= option
        at += 1
        option = _option(request, at) if at < request.argc else 0
    count = (request.argc - at) // 2
    if not count or (request.argc - at) & 1:
        return request.reply_syntax_error()
    if options and not _fit(request, options, count):
        return 0
    scores = &on_stack[0] if count <= ON_STACK else <double*> allocate(count * sizeof(double))
    for nth in range(count):
        if not number(request, at + 2 * nth, &scores[nth]):
            break
    else:
        set_scores(request, at + 1, 2, count, scores, options)
    if scores != &on_stack[0]:
        free(scores)
    return 0


cdef void set_scores(
    Request request, int first, int step, int count, const double* scores, int options
) noexcept nogil:
    """Runs ZADD for `count` members with `scores`. The members are every `step`th argument from `first`."""
    cdef Key key
    cdef int found = find_zset(request, &key, 1), nth, outcome, added = 0, changed = 0
    cdef const char* text
    cdef size_t size
    cdef double old = 0
    cdef bint is_there
    if found == FAILED:
        return
    if found == MISSING:
        if options & XX:
            if options & INCR:
                request.reply_null()
            else:
                request.reply_integer(0)
            return
        if not options and _create_small(request, &key, first, step, count, scores):
            request.changed(&key, c"z", b"zadd")
            request.reply_integer(count)
            return
        create_zset(request, &key, count, request.sizes[first])
    elif count > request.db.small.zset_entries and not is_big(key.record):
        make_big(&key)  # many members are about to be added
    if options & INCR:
        _increment(request, &key, first, scores[0], options)
        return
    for nth in range(count):
        text, size = request.argv[first + step * nth], request.sizes[first + step * nth]
        if options & ~CH:
            is_there = find_score(key.record, text, size, &old)
            if not _is_wanted(is_there, old, scores[nth], options):
                continue
        outcome = set_score(&key, &request.db.small, text, size, scores[nth])
        added += outcome == ADDED
        changed += outcome != SAME
    if changed:
        request.changed(&key, c"z", b"zadd")
    request.reply_integer(changed if options & CH else added)


cdef bint _create_small(Request request, Key* key, int first, int step, int count, const double* scores) noexcept nogil:
    """Stores a new set of few members in one step; False, with nothing changed, if that is not possible."""
    cdef Member[FEW] members
    cdef char[FEW_BYTES] value
    cdef Member member
    cdef int nth, rank, other, order
    if count > min(<int64_t> FEW, request.db.small.zset_entries):
        return False
    for nth in range(count):
        member.text, member.size, member.score = request.argv[first + step * nth], request.sizes[first + step * nth], scores[nth]
        if <int64_t> member.size > request.db.small.zset_value:
            return False
        rank = nth
        for other in range(nth - 1, -1, -1):
            order = compare_members(&members[other], &member)
            if not order:
                return False  # a duplicate member
            if order > 0:
                rank = other
        for other in range(nth, rank, -1):
            members[other] = members[other - 1]
        members[rank] = member
    if write_small(NULL, members, count) > FEW_BYTES:
        return False
    request.put(key, SMALL_ZSET, value, write_small(value, members, count))
    return True


cdef void _increment(Request request, Key* key, int arg, double increment, int options) noexcept nogil:
    cdef const char* text = request.argv[arg]
    cdef size_t size = request.sizes[arg]
    cdef double old = 0, score = increment
    cdef bint is_there = find_score(key.record, text, size, &old)
    if is_there:
        score += old
        if options & NX:
            request.reply_null()
            return
    if isnan(score):
        request.reply_error(b"ERR resulting score is not a number (NaN)")
        return
    if not _is_wanted(is_there, old, score, options):
        request.reply_null()
        return
    if set_score(key, &request.db.small, text, size, score) != SAME:
        request.changed(key, c"z", b"zincr")
    request.reply_double(score)


# Members


cdef int zrem(Request request) noexcept nogil:
    cdef Key key
    cdef int arg, removed = 0, found = find_zset(request, &key, 1)
    if found == FAILED:
        return 0
    if found == FOUND:
        for arg in range(2, request.argc):
            removed += remove_member(&key, request.argv[arg], request.sizes[arg])
        if removed:
            request.changed(&key, c"z", b"zrem")
            drop_if_empty(request, &key)
    return request.reply_integer(removed)


cdef int zcard(Request request) noexcept nogil:
    cdef Key key
    cdef int found = read_zset(request, &key, 1)
    return 0 if found == FAILED else request.reply_integer(zset_length(key.record) if found else 0)


cdef void _reply_score(Request request, const char* record, int arg) noexcept nogil:
    """Replies with the score of the member in argument `arg`. `record` is NULL for a missing key."""
    cdef double score
    if record != NULL and find_score(record, request.argv[arg], request.sizes[arg], &score):
        request.reply_double(score)
    else:
        request.reply_null()


cdef int zscore(Request request) noexcept nogil:
    cdef Key key
    if read_zset(request, &key, 1) != FAILED:
        _reply_score(request, key.record, 2)
    return 0


cdef int zmscore(Request request) noexcept nogil:
    cdef Key key
    cdef int arg
    if read_zset(request, &key, 1) != FAILED:
        request.reply_length(c"*", request.argc - 2)
        for arg in range(2, request.argc):
            _reply_score(request, key.record, arg)
    return 0


cdef int _reply_rank(Request request, bint reverse) noexcept nogil:
    cdef Key key
    cdef double score
    cdef Py_ssize_t rank
    cdef bint with_score = request.argc == 4
    cdef int found
    if request.argc > 4:
        return request.reply_error(
            b"ERR wrong number of arguments for 'zrevrank' command" if reverse
            else b"ERR wrong number of arguments for 'zrank' command"
        )
    if with_score and not request.arg_is(3, b"withscore"):
        return request.reply_syntax_error()
    found = read_zset(request, &key, 1)
    if found == FAILED:
        return 0
    rank = find_rank(key.record, request.argv[2], request.sizes[2], &score) if found else -1
    if rank < 0:
        return request.reply_null_array() if with_score else request.reply_null()
    if with_score:
        request.reply(b"*2\r\n", 4)
    request.reply_integer(zset_length(key.record) - 1 - rank if reverse else rank)
    return request.reply_double(score) if with_score else 0


cdef int zrank(Request request) noexcept nogil:
    return _reply_rank(request, False)


cdef int zrevrank(Request request) noexcept nogil:
    return _reply_rank(request, True)


# Random members and scanning


cdef int zrandmember(Request request) noexcept nogil:
    cdef Key key
    cdef Member member
    cdef int64_t count = 1
    cdef bint with_scores = request.argc == 4 and request.arg_is(3, b"withscores")
    cdef int found
    if request.argc > 2:
        if not signed_count(request, 2, &count):
            return 0
        if request.argc > 3 and not with_scores:
            return request.reply_syntax_error()
        if with_scores and not -INT64_MAX // 2 <= count <= INT64_MAX // 2:
            return request.reply_error(b"ERR value is out of range")
    found = read_zset(request, &key, 1)
    if found == FAILED:
        return 0
    if request.argc == 2:
        if not found:
            return request.reply_null()
        random_member(key.record, &member, below(&request.random, zset_length(key.record)))
        return request.reply_bulk(member.text, member.size)
    if not found or not count:
        return request.reply(b"*0\r\n", 4)
    if count < -REPEATS_MAX:
        return request.reply_error(b"ERR value is out of range")
    if count < 0:
        request.reply_length(c"*", -count * (2 if with_scores and request.version == 2 else 1))
        while count:
            random_member(key.record, &member, below(&request.random, zset_length(key.record)))
            reply_member(request, &member, WITH_SCORES if with_scores else ALONE)
            count += 1
        return 0
    _reply_sample(request, key.record, count, WITH_SCORES if with_scores else ALONE)
    return 0


cdef void _reply_sample(Request request, const char* record, int64_t count, int form) noexcept nogil:
    """Replies with `count` distinct random members, or with all if there are fewer."""
    cdef size_t size = zset_length(record), rank, left = min(<size_t> count, size)
    cdef unsigned char* drawn
    cdef Member member
    cdef Span span
    if left == size:
        span.start, span.stop = 0, size
        reply_span(request, record, span, False, form)
        return
    request.reply_length(c"*", left * (2 if form and request.version == 2 else 1))
    drawn = <unsigned char*> allocate(size // 8 + 1)
    memset(drawn, 0, size // 8 + 1)
    if 2 * left > size:  # cheaper to draw the members to leave out
        _draw(request, drawn, size, size - left)
        for rank in range(size):
            if not drawn[rank >> 3] >> (rank & 7) & 1:
                random_member(record, &member, rank)
                reply_member(request, &member, form)
    else:
        while left:
            rank = _draw(request, drawn, size, 1)
            random_member(record, &member, rank)
            reply_member(request, &member, form)
            left -= 1
    free(drawn)


cdef size_t _draw(Request request, unsigned char* drawn, size_t size, size_t count) noexcept nogil:
    """Marks `count` more random ranks and returns the last. At most half of all ranks may end up marked."""
    cdef size_t rank = 0
    while count:
        rank = below(&request.random, size)
        if not drawn[rank >> 3] >> (rank & 7) & 1:
            drawn[rank >> 3] |= <unsigned char> (1 << (rank & 7))
            count -= 1
    return rank


cdef int _write_all_digits(char* text, double score) noexcept nogil:
    """Formats a score as Redis's ZSCAN does for big sets: 0.1 as 0.10000000000000001."""
    if is_integral(score) and score != 0:  # a zero may be -0
        return write_integer(text, <int64_t> score)
    return snprintf(text, DOUBLE_BYTES_MAX, "%.17g", score)


cdef int zscan(Request request) noexcept nogil:
    cdef Key key
    cdef Scan scan
    cdef Cursor cursor
    cdef Member member
    cdef Records found
    cdef const Table* table = NULL
    cdef size_t position, replied = 0, at
    cdef char[DOUBLE_BYTES_MAX] digits
    cdef int there
    if not read_cursor(request, 2, &scan):
        return 0
    there = read_zset(request, &key, 1)
    if there == FOUND and is_big(key.record):
        table = &big_zset(key.record).table
    if not begin_scan(request, there, table, b"noscores", &scan, &found):
        return 0
    position = request.out_bytes
    for at in range(found.size):
        if is_wanted(request, &scan, key_of(found.records[at]), key_bytes(found.records[at])):
            request.reply_bulk(key_of(found.records[at]), key_bytes(found.records[at]))
            replied += 1
            if not scan.no_values:
                request.reply_bulk(digits, _write_all_digits(digits, double_of(found.records[at])))
                replied += 1
    free(found.records)
    if not is_big(key.record):
        open_cursor(&cursor, key.record, 0, zset_length(key.record))
        while next_member(&cursor, &member):
            if is_wanted(request, &scan, member.text, member.size):
                request.reply_bulk(member.text, member.size)
                replied += 1
                if not scan.no_values:
                    request.reply_bulk(digits, write_double(digits, member.score))
                    replied += 1
    request.put_head(position, c"*", replied)
    return 0


# Popping


cdef void _take(Request request, Key* key, bint least, int64_t count, int form) noexcept nogil:
    """Removes up to `count` members and replies with them in the order of removal."""
    cdef Py_ssize_t size = zset_length(key.record)
    cdef Span span
    count = min(count, size)
    span.start = 0 if least else size - count
    span.stop = span.start + count
    reply_span(request, key.record, span, not least, form)
    if is_refused(request):
        return
    remove_span(key, span)
    request.changed(key, c"z", b"zpopmin" if least else b"zpopmax")
    drop_if_empty(request, key)


cdef int _pop(Request request, bint least) noexcept nogil:
    cdef Key key
    cdef int64_t count = 1
    cdef int found
    if request.argc > 3:
        return request.reply_syntax_error()
    if request.argc == 3 and (
        not parse_integer(request.argv[2], request.sizes[2], &count) or count < 0
    ):
        return request.reply_error(b"ERR value is out of range, must be positive")
    found = find_zset(request, &key, 1)
    if found == FAILED:
        return 0
    if not found or not count:
        return request.reply(b"*0\r\n", 4)
    if request.argc == 2 and request.version > 2:
        _take_one(request, &key, least)
    else:
        _take(request, &key, least, count, WITH_SCORES)
    return 0


cdef void _take_one(Request request, Key* key, bint least) noexcept nogil:
    """Pops one member and replies with it and its score. For blocking pops, the caller starts the array."""
    cdef Member member
    cdef Span span
    cdef Py_ssize_t size = zset_length(key.record)
    span.start = 0 if least else size - 1
    span.stop = span.start + 1
    random_member(key.record, &member, span.start)
    if request.argc == 2:
        request.reply(b"*2\r\n", 4)
    request.reply_bulk(member.text, member.size)
    request.reply_double(member.score)
    if is_refused(request):
        return
    remove_span(key, span)
    request.changed(key, c"z", b"zpopmin" if least else b"zpopmax")
    drop_if_empty(request, key)


cdef int zpopmin(Request request) noexcept nogil:
    return _pop(request, True)


cdef int zpopmax(Request request) noexcept nogil:
    return _pop(request, False)


cdef void _rewrite(Request request, Key* key, bint least, int64_t count) noexcept nogil:
    """Propagates the pop as ZPOPMIN or ZPOPMAX. If `count` is 0, the command has no count argument."""
    cdef char[20] digits
    request.rewrite(3 if count else 2)
    request.rewrite_arg(b"ZPOPMIN" if least else b"ZPOPMAX", 7)
    request.rewrite_arg(key.name, key.size)
    if count:
        request.rewrite_arg(digits, write_integer(digits, count))


cdef bint _pop_first(Request request, const Wanted* wanted) noexcept nogil:
    """Pops from the first set that exists; False if there is none."""
    cdef Key key
    cdef int arg, found
    cdef int64_t count
    for arg in range(wanted.first, wanted.end):
        found = find_zset(request, &key, arg)
        if found == FAILED:
            return True
        if found:
            count = min(wanted.count, <int64_t> zset_length(key.record))
            request.reply(b"*2\r\n", 4)
            request.reply_bulk(key.name, key.size)
            _take(request, &key, wanted.from_start, count, PAIRS)
            _rewrite(request, &key, wanted.from_start, count)
            return True
    return False


cdef int zmpop(Request request) noexcept nogil:
    cdef Wanted wanted
    if read_wanted(request, 1, b"min", b"max", &wanted) and not _pop_first(request, &wanted):
        request.reply_null_array()
    return 0


# Blocking pops


cdef int bzmpop(Request request) noexcept nogil:
    cdef Wanted wanted
    if read_wanted(request, 2, b"min", b"max", &wanted) and request.may_wait_s(1) and not _pop_first(request, &wanted):
        request.waits = True
    return 0


cdef int _pop_or_wait(Request request, bint least) noexcept nogil:
    cdef Key key
    cdef int arg, found
    if not request.may_wait_s(request.argc - 1):
        return 0
    for arg in range(1, request.argc - 1):
        found = find_zset(request, &key, arg)
        if found == FAILED:
            return 0
        if found:
            request.reply(b"*3\r\n", 4)
            request.reply_bulk(key.name, key.size)
            _take_one(request, &key, least)
            _rewrite(request, &key, least, 0)
            return 0
    request.waits = True
    return 0


cdef int bzpopmin(Request request) noexcept nogil:
    return _pop_or_wait(request, True)


cdef int bzpopmax(Request request) noexcept nogil:
    return _pop_or_wait(request, False)


# Command declarations: see node.registry.spec


OF_ZSETS = {"group": "sorted-set", "categories": ["sortedset"]}
READS = [key_at(1, RO | ACCESS)]
TAKES = RW | ACCESS | DELETE

compiled(
    engine_handler(zadd), b"ZADD", "Adds members with scores to a sorted set, or updates the scores of existing members.",
    arity=-4, since="1.2.0", flags=WRITE | DENYOOM | FAST, keys=[key_at(1, RW | ACCESS | UPDATE | VARIABLE_FLAGS)],
    complexity="O(M log N), M: members given", **OF_ZSETS,
)
compiled(
    engine_handler(zincrby), b"ZINCRBY", "Adds to the score of a member of a sorted set; a missing member starts at 0.",
    arity=4, since="1.2.0", flags=WRITE | DENYOOM | FAST, keys=[key_at(1, RW | ACCESS | UPDATE)],
    complexity="O(log N)", **OF_ZSETS,
)
compiled(
    engine_handler(zrem), b"ZREM", "Removes members from a sorted set; returns how many were removed.",
    arity=-3, since="1.2.0", flags=WRITE | FAST, keys=[key_at(1, RW | DELETE)],
    complexity="O(M log N), M: members given", **OF_ZSETS,
)
compiled(
    engine_handler(zcard), b"ZCARD", "Returns how many members a sorted set has, or 0 if the key is missing.",
    arity=2, since="1.2.0", flags=READONLY | FAST, keys=[key_at(1, RO)], complexity="O(1)", **OF_ZSETS,
)
compiled(
    engine_handler(zscore), b"ZSCORE", "Returns the score of a member of a sorted set.",
    arity=3, since="1.2.0", flags=READONLY | FAST, keys=READS, complexity="O(1)", **OF_ZSETS,
)
compiled(
    engine_handler(zmscore), b"ZMSCORE", "Returns the scores of members of a sorted set; null for a missing member.",
    arity=-3, since="6.2.0", flags=READONLY | FAST, keys=READS, complexity="O(M), M: members given", **OF_ZSETS,
)
compiled(
    engine_handler(zrank), b"ZRANK", "Returns the rank of a member in a sorted set, counted from the lowest score.",
    arity=-3, since="2.0.0", flags=READONLY | FAST, keys=READS, complexity="O(log N)", **OF_ZSETS,
)
compiled(
    engine_handler(zrevrank), b"ZREVRANK", "Returns the rank of a member in a sorted set, counted from the highest score.",
    arity=-3, since="2.0.0", flags=READONLY | FAST, keys=READS, complexity="O(log N)", **OF_ZSETS,
)
compiled(
    engine_handler(zrandmember), b"ZRANDMEMBER",
    "Returns random members of a sorted set; they are distinct unless the count is negative.",
    arity=-2, since="6.2.0", flags=READONLY, keys=READS, complexity="O(M), M: members returned",
    tips=["nondeterministic_output"], **OF_ZSETS,
)
compiled(
    engine_handler(zscan), b"ZSCAN",
    "Returns a batch of a sorted set's members, optionally with scores, and the cursor for the next call.",
    arity=-3, since="2.8.0", flags=READONLY, keys=READS, complexity="O(1) per call, O(N) for a full scan",
    tips=["nondeterministic_output"], **OF_ZSETS,
)
compiled(
    engine_handler(zpopmin), b"ZPOPMIN", "Removes and returns the members of a sorted set with the lowest scores.",
    arity=-2, since="5.0.0", flags=WRITE | FAST, keys=[key_at(1, TAKES)],
    complexity="O(M log N), M: members removed", traits=Trait.SHORT_WITHOUT_COUNT, **OF_ZSETS,
)
compiled(
    engine_handler(zpopmax), b"ZPOPMAX", "Removes and returns the members of a sorted set with the highest scores.",
    arity=-2, since="5.0.0", flags=WRITE | FAST, keys=[key_at(1, TAKES)],
    complexity="O(M log N), M: members removed", traits=Trait.SHORT_WITHOUT_COUNT, **OF_ZSETS,
)
compiled(
    engine_handler(zmpop), b"ZMPOP", "Removes and returns members from either end of the first non-empty sorted set.",
    arity=-4, since="7.0.0", flags=WRITE, keys=[counted_keys(1, TAKES)],
    complexity="O(K) + O(M log N), K: keys given, M: members removed", **OF_ZSETS,
)
compiled(
    engine_handler(bzmpop), b"BZMPOP",
    "Removes and returns members from either end of the first non-empty sorted set; blocks while all are empty.",
    arity=-5, since="7.0.0", flags=WRITE | BLOCKING, keys=[counted_keys(2, TAKES)], takes=b"zset",
    complexity="O(K) + O(M log N), K: keys given, M: members removed", **OF_ZSETS,
)
compiled(
    engine_handler(bzpopmin), b"BZPOPMIN",
    "Removes and returns the lowest-scoring member of the first non-empty sorted set; blocks while all are empty.",
    arity=-3, since="5.0.0", flags=WRITE | BLOCKING | FAST, keys=[keys(1, TAKES, last=-2)], takes=b"zset",
    complexity="O(log N)", **OF_ZSETS,
)
compiled(
    engine_handler(bzpopmax), b"BZPOPMAX",
    "Removes and returns the highest-scoring member of the first non-empty sorted set; blocks while all are empty.",
    arity=-3, since="5.0.0", flags=WRITE | BLOCKING | FAST, keys=[keys(1, TAKES, last=-2)], takes=b"zset",
    complexity="O(log N)", **OF_ZSETS,
)
