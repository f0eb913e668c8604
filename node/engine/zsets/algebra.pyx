# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Unions, intersections and differences of sorted sets. In a plain set, every member has the score 1.

Sources are processed from smallest to largest, as in Redis. The order matters when floating-point sums round
or involve infinities.
"""

from libc.math cimport isnan
from libc.stdint cimport int64_t, uint64_t
from libc.stdlib cimport qsort
from libc.string cimport memcpy

from node.engine.command cimport engine_handler
from node.engine.core.doubles cimport parse_double
from node.engine.core.memory cimport allocate, free
from node.engine.core.numbers cimport parse_integer
from node.engine.core.records cimport DOUBLE, VALUE, double_of, free_record, new_record, value_of
from node.engine.request cimport Key, Request
from node.engine.sets.sizing cimport free_refused, has_room_for_member
from node.engine.sets.value cimport (
    DIGITS_MAX, Cursor as SetCursor, Member as SetMember, has_member, is_set, next_member as next_in_set,
    open_cursor as open_set, set_length, spell,
)
from node.engine.core.table cimport find, hash_of, insert, record_at
from node.engine.zsets.common cimport ALONE, WITH_SCORES, reply_span, store_zset
from node.engine.zsets.effects cimport propagate_stored
from node.engine.zsets.value cimport (
    Cursor, Member, Span, BigZset, find_score, is_zset, new_zset, next_member, open_cursor, order_all, zset_length,
)

from node.registry.keyspec import counted_keys, key as key_at
from node.registry.spec import ACCESS, DENYOOM, OW, READONLY, RO, UPDATE, WRITE, compiled


cdef enum:
    ORDER_BYTES = 40  # what `order_all` takes for a member
    SUM = 0
    MIN = 1
    MAX = 2

    WEIGHTS = 1  # flags for the options that a command accepts
    WITHSCORES = 2
    LIMIT = 4


cdef struct Source:  # a set with its weight
    const char* record  # NULL for a missing key
    bint is_plain  # a set without scores
    bint counts  # AGGREGATE COUNT: each member has the score 1
    Py_ssize_t size
    double weight
    int position  # original index among the sources


cdef struct Members:  # iterates over the members of a source
    Cursor scored
    SetCursor plain
    bint is_plain, counts
    char[DIGITS_MAX] digits


cdef struct Operands:
    Source* sources  # sorted from smallest to largest, except for a difference
    int count
    int aggregate
    bint names_count  # even if another AGGREGATE follows
    int form  # of the reply
    int64_t limit


cdef struct Result:
    BigZset* zset  # not yet ordered
    size_t built_bytes


# Arguments


cdef bint _read_operands(Request request, Operands* operands, int numkeys_at, int options, const char* none) noexcept nogil:
    """Parses the sources and options; False if the request is refused. `none` is the error for numkeys < 1.

    Call `_close` in either case.
    """
    cdef int64_t numkeys
    cdef int nth, arg = numkeys_at + 1
    cdef Key key
    cdef Source* source
    operands.sources, operands.count, operands.names_count = NULL, 0, False
    operands.aggregate, operands.form, operands.limit = SUM, ALONE, 0
    if not request.integer(numkeys_at, &numkeys):
        return False
    if numkeys < 1:
        request.reply_error(none)
        return False
    if numkeys > request.argc - arg:
        request.reply_syntax_error()
        return False
    operands.sources = <Source*> allocate(numkeys * sizeof(Source))
    for nth in range(<int> numkeys):
        source = &operands.sources[nth]
        source.record, source.is_plain, source.counts = NULL, False, False
        source.size, source.weight, source.position = 0, 1, nth
        operands.count += 1
        if request.read(&key, arg + nth):
            source.record, source.is_plain = key.record, is_set(key.record)
            if not source.is_plain and not is_zset(key.record):
                request.reply_wrong_type()
                return False
            source.size = set_length(key.record) if source.is_plain else zset_length(key.record)
    return _read_options(request, operands, arg + <int> numkeys, options)


cdef bint _read_options(Request request, Operands* operands, int arg, int options) noexcept nogil:
    cdef int nth
    while arg < request.argc:
        if options & WEIGHTS and arg + operands.count < request.argc and request.arg_is(arg, b"weights"):
            for nth in range(operands.count):
                arg += 1
                if not parse_double(request.argv[arg], request.sizes[arg], &operands.sources[nth].weight):
                    request.reply_error(b"ERR weight value is not a float")
                    return False
        elif options & WEIGHTS and arg + 1 < request.argc and request.arg_is(arg, b"aggregate"):
            arg += 1
            operands.names_count |= request.arg_is(arg, b"count")
            for nth in range(operands.count):
                operands.sources[nth].counts = request.arg_is(arg, b"count")
            if request.arg_is(arg, b"sum") or request.arg_is(arg, b"count"):
                operands.aggregate = SUM
            elif request.arg_is(arg, b"min"):
                operands.aggregate = MIN
            elif request.arg_is(arg, b"max"):
                operands.aggregate = MAX
            else:
                request.reply_syntax_error()
                return False
        elif options & WITHSCORES and request.arg_is(arg, b"withscores"):
            operands.form = WITH_SCORES
        elif options & LIMIT and arg + 1 < request.argc and request.arg_is(arg, b"limit"):
            arg += 1
            if not parse_integer(request.argv[arg], request.sizes[arg], &operands.limit) or operands.limit < 0:
                request.reply_error(b"ERR LIMIT can't be negative")
                return False
        else:
            request.reply_syntax_error()
            return False
        arg += 1
    return True


cdef void _close(Operands* operands) noexcept nogil:
    free(operands.sources)


cdef int _compare_sizes(const void* one, const void* other) noexcept nogil:
    cdef const Source* first = <const Source*> one
    cdef const Source* second = <const Source*> other
    if first.size != second.size:
        return -1 if first.size < second.size else 1
    return first.position - second.position


cdef void _sort(Operands* operands) noexcept nogil:
    qsort(operands.sources, operands.count, sizeof(Source), _compare_sizes)


# Members


cdef void _open(Members* members, const Source* source) noexcept nogil:
    members.is_plain, members.counts = source.is_plain, source.counts
    if source.is_plain:
        open_set(&members.plain, source.record)
    else:
        open_cursor(&members.scored, source.record, 0, source.size)


cdef inline bint _next(Members* members, Member* member) noexcept nogil:
    """Reads the next member, which stays valid until the next call; False at the end."""
    cdef SetMember plain
    if not members.is_plain:
        if not next_member(&members.scored, member):
            return False
        if members.counts:
            member.score = 1
        return True
    if not next_in_set(&members.plain, &plain):
        return False
    spell(&plain, members.digits)
    member.text, member.size, member.score = plain.text, plain.size, 1
    return True


cdef inline bint _find(const Source* source, const Member* member, double* score) noexcept nogil:
    """Looks up a member's score in a source; False if the source lacks the member."""
    cdef SetMember plain
    if not source.is_plain:
        if not find_score(source.record, member.text, member.size, score):
            return False
        if source.counts:
            score[0] = 1
        return True
    plain.text, plain.size, plain.hashed, score[0] = member.text, member.size, 0, 1
    return has_member(source.record, &plain)


# The operations


cdef inline double _weighted(double score, double weight) noexcept nogil:
    score *= weight
    return 0 if isnan(score) else score


cdef inline double _aggregated(int aggregate, double total, double score) noexcept nogil:
    """Combines two scores. A `score` that weighting made NaN (0 times infinity) loses every comparison."""
    if aggregate == SUM:
        total += score
        return 0 if isnan(total) else total  # the sum of both infinities
    if aggregate == MIN:
        return score if score < total else total
    return score if score > total else total


cdef bint _add(Request request, Result* result, const Member* member, double score) noexcept nogil:
    """Inserts a new member; False if the request is refused."""
    if not has_room_for_member(request, &result.built_bytes, member.size):
        return False
    insert(
        &result.zset.table, new_record(member.text, member.size, DOUBLE, <const char*> &score, 8, 0, NULL),
        hash_of(member.text, member.size)
    )
    return True


cdef bint _union(Request request, Operands* operands, Result* result) noexcept nogil:
    cdef const Source* source
    cdef Members members
    cdef Member member
    cdef uint64_t hashed
    cdef uint64_t* entry
    cdef double score
    cdef int nth
    _sort(operands)
    for nth in range(operands.count):
        source = &operands.sources[nth]
        _open(&members, source)
        while _next(&members, &member):
            score, hashed = _weighted(member.score, source.weight), hash_of(member.text, member.size)
            entry = find(&result.zset.table, member.text, member.size, hashed)
            if entry == NULL:
                if not _add(request, result, &member, score):
                    return False
            else:
                score = _aggregated(operands.aggregate, double_of(record_at(entry)), score)
                memcpy(value_of(record_at(entry)), &score, 8)
    return True


cdef bint _intersection(Request request, Operands* operands, Result* result) noexcept nogil:
    cdef Members members
    cdef Member member
    cdef double total, found
    cdef int nth
    _sort(operands)
    _open(&members, operands.sources)
    while _next(&members, &member):
        total = _weighted(member.score, operands.sources.weight)
        for nth in range(1, operands.count):
            if not _find(&operands.sources[nth], &member, &found):
                break
            total = _aggregated(operands.aggregate, total, found * operands.sources[nth].weight)
        else:
            if not _add(request, result, &member, total):
                return False
    return True


cdef bint _difference(Request request, Operands* operands, Result* result) noexcept nogil:
    cdef Members members
    cdef Member member
    cdef double found
    cdef int nth
    _open(&members, operands.sources)
    while _next(&members, &member):
        for nth in range(1, operands.count):
            if operands.sources[nth].size and _find(&operands.sources[nth], &member, &found):
                break
        else:
            if not _add(request, result, &member, member.score):
                return False
    return True


# Commands


ctypedef bint (*Operation)(Request request, Operands* operands, Result* result) noexcept nogil


cdef BigZset* _computed(Request request, Operands* operands, Operation operation) noexcept nogil:
    """NULL if the request is refused."""
    cdef Result result = Result(new_zset(), 0)
    if operation(request, operands, &result) and request.has_memory(ORDER_BYTES * result.zset.table.count):
        order_all(result.zset)
        return result.zset
    free_refused(&result.zset.head)
    return NULL


cdef int _reply_result(Request request, Operation operation, int options, const char* none) noexcept nogil:
    cdef Operands operands
    cdef BigZset* result
    cdef char* record
    cdef Span span
    if _read_operands(request, &operands, 1, options, none) and (result := _computed(request, &operands, operation)) != NULL:
        record = new_record(NULL, 0, VALUE, <const char*> &result, 8, 0, NULL)
        span.start, span.stop = 0, result.ranking.count
        reply_span(request, record, span, False, operands.form)
        free_record(record)
    _close(&operands)
    return 0


cdef int _store_result(
    Request request, Operation operation, int options, const char* none, const char* event
) noexcept nogil:
    cdef Operands operands
    cdef BigZset* result = NULL
    if _read_operands(request, &operands, 2, options, none):
        result = _computed(request, &operands, operation)
    _close(&operands)
    if result != NULL:
        store_zset(request, 1, result, event)
        if operands.names_count:  # Valkey has no AGGREGATE COUNT
            propagate_stored(request, 1)
    return 0


cdef int zunion(Request request) noexcept nogil:
    return _reply_result(
        request, _union, WEIGHTS | WITHSCORES, b"ERR at least 1 input key is needed for 'zunion' command"
    )


cdef int zunionstore(Request request) noexcept nogil:
    return _store_result(
        request, _union, WEIGHTS, b"ERR at least 1 input key is needed for 'zunionstore' command", b"zunionstore"
    )


cdef int zinter(Request request) noexcept nogil:
    return _reply_result(
        request, _intersection, WEIGHTS | WITHSCORES, b"ERR at least 1 input key is needed for 'zinter' command"
    )


cdef int zinterstore(Request request) noexcept nogil:
    return _store_result(
        request, _intersection, WEIGHTS, b"ERR at least 1 input key is needed for 'zinterstore' command", b"zinterstore"
    )


cdef int zdiff(Request request) noexcept nogil:
    return _reply_result(
        request, _difference, WITHSCORES, b"ERR at least 1 input key is needed for 'zdiff' command"
    )


cdef int zdiffstore(Request request) noexcept nogil:
    return _store_result(
        request, _difference, 0, b"ERR at least 1 input key is needed for 'zdiffstore' command", b"zdiffstore"
    )


cdef int zintercard(Request request) noexcept nogil:
    cdef Operands operands
    cdef Members members
    cdef Member member
    cdef double found
    cdef int64_t count = 0
    cdef int nth
    if _read_operands(request, &operands, 1, LIMIT, b"ERR at least 1 input key is needed for 'zintercard' command"):
        _sort(&operands)
        _open(&members, operands.sources)
        while _next(&members, &member):
            for nth in range(1, operands.count):
                if not _find(&operands.sources[nth], &member, &found):
                    break
            else:
                count += 1
                if count == operands.limit:
                    break
        request.reply_integer(count)
    _close(&operands)
    return 0


# Command declarations: see node.registry.spec


OF_ZSETS = {"group": "sorted-set", "categories": ["sortedset"]}
READS = {"flags": READONLY, "keys": [counted_keys(1, RO | ACCESS)], **OF_ZSETS}
STORES = {"flags": WRITE | DENYOOM, "keys": [key_at(1, OW | UPDATE), counted_keys(2, RO | ACCESS)], **OF_ZSETS}
UNION = "O(N + M log M), N: members of all sets, M: members of the result"
INTERSECTION = "O(N K + M log M), N: members of the smallest of K sets, M: members of the result"
DIFFERENCE = "O(N K + M log M), N: members of the first of K sets, M: members of the result"

compiled(
    engine_handler(zunion), b"ZUNION", "Returns the union of several sorted sets, with each member's scores added up.",
    arity=-3, since="6.2.0", complexity=UNION, **READS,
)
compiled(
    engine_handler(zunionstore), b"ZUNIONSTORE",
    "Stores what ZUNION would return as a sorted set; returns how many members it has.",
    arity=-4, since="2.0.0", complexity=UNION, **STORES,
)
compiled(
    engine_handler(zinter), b"ZINTER", "Returns the members that several sorted sets have in common, with their scores added up.",
    arity=-3, since="6.2.0", complexity=INTERSECTION, **READS,
)
compiled(
    engine_handler(zinterstore), b"ZINTERSTORE",
    "Stores what ZINTER would return as a sorted set; returns how many members it has.",
    arity=-4, since="2.0.0", complexity=INTERSECTION, **STORES,
)
compiled(
    engine_handler(zintercard), b"ZINTERCARD",
    "Counts the members that several sorted sets have in common, up to an optional limit.",
    arity=-3, since="7.0.0", complexity="O(N K), N: members of the smallest of K sets", **READS,
)
compiled(
    engine_handler(zdiff), b"ZDIFF", "Returns the members of the first sorted set that are in none of the others.",
    arity=-3, since="6.2.0", complexity=DIFFERENCE, **READS,
)
compiled(
    engine_handler(zdiffstore), b"ZDIFFSTORE", "Stores what ZDIFF would return as a sorted set; returns how many members it has.",
    arity=-4, since="6.2.0", complexity=DIFFERENCE, **STORES,
)
