# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Commands on the entries of a single stream.

Deleting by ID is in deleting.pyx, reading several streams and blocking in reading.pyx, groups in
consumers.pyx and claiming.pyx, and XINFO in info.pyx.

XADD is propagated with the entry's actual ID and the producer's idempotent ID. Trimming is always propagated
as an exact trim to what was left. A duplicate entry from a producer is not a change.

Source: the pages of these commands; t_stream.c of Redis 7.2 for the order of checks; the running redis-server 8.8.
"""

from libc.stdint cimport INT64_MAX, int64_t, uint64_t

from node.engine.command cimport engine_handler
from node.engine.request cimport FOUND, MISSING, FAILED, Key, Request
from node.engine.core.shadows cimport shadow_of
from node.engine.streams.common cimport (
    create_stream, exact_id, find_stream, high_id, low_id, read_stream, reply_entries, reply_entry, reply_id, rewrite_id,
    rewrite_text,
)
from node.engine.streams.ids cimport LAST_ID, StreamId, make_id, ms_of, parse_ms, seq_of
from node.engine.streams.producers cimport (
    FIELDS_ID_BYTES, Sent, add_sent, find_sent, forget_old, make_fields_id, new_producers,
)
from node.engine.streams.trimming cimport (
    DELREF, Trimming, begin_trimming, check_trimming, has_memory_to_trim, read_trimming, rewrite_bound, trim,
)
from node.engine.streams.value cimport (
    Cursor, Entry, Stream, append_entry, entry_before, fit_last_node, last_entry_id, open_behind, open_cursor, stream_of,
)

from node.registry.keyspec import key as key_at
from node.registry.spec import ACCESS, DELETE, DENYOOM, FAST, READONLY, RO, RW, UPDATE, WRITE, compiled


cdef enum:
    # How an entry gets its ID
    BY_CLOCK = 0  # *
    IN_MS = 1  # <ms>-*
    GIVEN = 2

    ENTRY_BYTES_MAX = 1 << 30  # of all fields and values of an entry

cdef const char* NOT_ABOVE = b"ERR The ID specified in XADD is equal or smaller than the target stream top item"


cdef struct Options:  # XADD's arguments after the key, up to and including the new entry's ID
    int at  # index of the ID argument
    int form
    StreamId id
    bint only_existing
    int producer  # index of the producer ID argument; 0: none
    const char* sent  # the idempotent ID; NULL: derive it from the fields
    size_t sent_bytes
    Trimming trimming


cdef bint _read_new_id(Request request, Options* options) noexcept nogil:
    cdef const char* text = request.argv[options.at]
    cdef uint64_t ms
    if parse_ms(text, request.sizes[options.at], &ms):
        options.form, options.id = IN_MS, make_id(ms, 0)
    else:
        options.form = GIVEN
        if not exact_id(request, options.at, &options.id):
            return False
    if options.producer and not request.from_primary:
        request.reply_error(b"ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs")
        return False
    return True


cdef bint _read_producer(Request request, Options* options) noexcept nogil:
    """Parses IDMP or IDMPAUTO and moves `options.at` to its last argument; False if neither or on error."""
    cdef int left = request.argc - options.at - 1
    cdef bint is_given = left > 1 and request.arg_is(options.at, b"idmp")
    if not is_given and not (left and request.arg_is(options.at, b"idmpauto")):
        return False
    if options.producer:
        request.reply_error(b"ERR syntax error, IDMP/IDMPAUTO specified multiple times")
        return False
    options.producer, options.sent = options.at + 1, NULL
    options.at += 2 if is_given else 1
    if not request.sizes[options.producer]:
        request.reply_error(
            b"ERR syntax error, IDMP requires a non-empty producer ID" if is_given else
            b"ERR syntax error, IDMPAUTO requires a non-empty producer ID"
        )
    elif is_given:
        options.sent, options.sent_bytes = request.argv[options.at], request.sizes[options.at]
        if not options.sent_bytes:
            request.reply_error(b"ERR syntax error, IDMP requires a non-empty idempotent ID")
    return not request.error.size


cdef bint _read_options(Request request, Options* options) noexcept nogil:
    """Parses XADD's options and ID; False if the request is refused."""
    options.at, options.form, options.producer, options.only_existing = 2, BY_CLOCK, 0, False
    begin_trimming(&options.trimming)
    while options.at < request.argc and not request.arg_is(options.at, b"*"):
        if 48 <= request.argv[options.at][0] <= 57:  # no option begins with a digit
            if not _read_new_id(request, options):
                return False
            break
        if not (read_trimming(request, &options.at, &options.trimming) or _read_producer(request, options)):
            if request.error.size:
                return False
            if not request.arg_is(options.at, b"nomkstream"):
                if not _read_new_id(request, options):
                    return False
                break
            options.only_existing = True
        options.at += 1
    return check_trimming(request, &options.trimming)


# Adding


cdef bint _find_id(Request request, const Options* options, StreamId last, StreamId* id) noexcept nogil:
    """Determines the new entry's ID, which must be above `last`; False if the request is refused."""
    if last == LAST_ID:
        request.reply_error(b"ERR The stream has exhausted the last possible ID, unable to add more items")
        return False
    id[0] = options.id
    if options.form == BY_CLOCK:
        id[0] = make_id(request.now_ms, 0) if <uint64_t> request.now_ms > ms_of(last) else last + 1
    elif options.form == IN_MS and ms_of(id[0]) == ms_of(last) and seq_of(last) != seq_of(LAST_ID):
        id[0] = last + 1
    if id[0] <= last:
        request.reply_error(NOT_ABOVE)
        return False
    return True


cdef bint _was_sent(Request request, const Options* options, Stream* stream) noexcept nogil:
    """Whether this entry is a duplicate; if so, replies with its ID. `stream` is NULL for a missing key.

    If a primary propagates a producer's entry with the ID `*`, as Redis does, it added nothing and only
    counted a duplicate.
    """
    cdef bint counts = request.from_primary and options.form == BY_CLOCK
    cdef const Sent* sent = NULL
    if stream != NULL and stream.producers != NULL and (counts or not request.from_primary):
        sent = find_sent(
            stream.producers, request.argv[options.producer], request.sizes[options.producer], options.sent,
            options.sent_bytes, request.now_ms
        )
        stream.producers.duplicates += counts or sent != NULL
    if sent != NULL:
        reply_id(request, sent.id)
    elif counts:
        request.reply_null()
    return counts or sent != NULL


cdef void _record_sent(Request request, const Options* options, Stream* stream, StreamId id) noexcept nogil:
    if stream.producers == NULL:
        stream.producers = new_producers(request.db.small.idmp_duration_s, request.db.small.idmp_entries)
    add_sent(
        shadow_of(&stream.head), stream.producers, request.argv[options.producer], request.sizes[options.producer],
        options.sent, options.sent_bytes, id
    )


cdef int xadd(Request request) noexcept nogil:
    cdef Options options
    cdef Key key
    cdef Stream* stream
    cdef StreamId id
    cdef char[FIELDS_ID_BYTES] made
    cdef size_t text_bytes = 0
    cdef int arg, found, first
    if not _read_options(request, &options):
        return 0
    first = options.at + 1
    if first >= request.argc or (request.argc - first) & 1:
        return request.reply_error(b"ERR wrong number of arguments for 'xadd' command")
    if options.form == GIVEN and not options.id:
        return request.reply_error(b"ERR The ID specified in XADD must be greater than 0-0")
    found = find_stream(request, &key, 1)
    if found == FAILED:
        return 0
    if found == MISSING and options.only_existing:
        return request.reply_null()
    if options.producer:
        if options.sent == NULL:
            make_fields_id(request.argv + first, request.sizes + first, request.argc - first, made)
            options.sent, options.sent_bytes = made, FIELDS_ID_BYTES
        if _was_sent(request, &options, stream_of(key.record) if found else NULL):
            return 0
    if not _find_id(request, &options, stream_of(key.record).last_id if found else 0, &id):
        return 0
    for arg in range(first, request.argc):
        text_bytes += request.sizes[arg]
    if text_bytes > ENTRY_BYTES_MAX:
        return request.reply_error(b"ERR Elements are too large to be stored")
    if found == MISSING:
        create_stream(request, &key)
    elif not has_memory_to_trim(request, stream_of(key.record), &options.trimming):
        return 0
    stream = stream_of(key.record)
    append_entry(
        stream, id, request.argv + first, request.sizes + first, request.argc - first, text_bytes, &request.db.small
    )
    request.changed(&key, c"t", b"xadd")
    if options.producer:
        _record_sent(request, &options, stream, id)
    if stream.producers != NULL:
        forget_old(shadow_of(&stream.head), stream.producers, request.now_ms)
    _trim_and_propagate(request, &key, &options, id)
    reply_id(request, id)
    return 0


cdef void _trim_and_propagate(Request request, Key* key, const Options* options, StreamId id) noexcept nogil:
    cdef const Trimming* trimming = &options.trimming
    cdef bint asks_groups = trimming.references >= DELREF
    if trimming.strategy and not asks_groups:
        trim(request, key, trimming, False)
    if request.is_followed and (
        trimming.is_rough or trimming.references or options.form != GIVEN or options.producer
    ):
        _rewrite_addition(request, key, options, id)
    if trimming.strategy and asks_groups:
        trim(request, key, trimming, True)


cdef void _rewrite_addition(Request request, const Key* key, const Options* options, StreamId id) noexcept nogil:
    """Propagates the XADD, including its trimming unless that is propagated separately."""
    cdef bint has_bound = options.trimming.strategy and options.trimming.references < DELREF
    cdef int arg
    if not (options.trimming.is_rough or options.trimming.references or options.producer):
        request.rewrite(request.argc)
        for arg in range(options.at):
            request.rewrite_arg(request.argv[arg], request.sizes[arg])
        _rewrite_entry(request, options, id)
        return
    request.rewrite(request.argc - options.at + 2 + (3 if options.producer else 0) + (3 if has_bound else 0))
    rewrite_text(request, b"XADD")
    request.rewrite_arg(key.name, key.size)
    if options.producer:
        rewrite_text(request, b"IDMP")
        request.rewrite_arg(request.argv[options.producer], request.sizes[options.producer])
        request.rewrite_arg(options.sent, options.sent_bytes)
    if has_bound:
        rewrite_bound(request, stream_of(key.record), &options.trimming)
    _rewrite_entry(request, options, id)


cdef void _rewrite_entry(Request request, const Options* options, StreamId id) noexcept nogil:
    cdef int arg
    rewrite_id(request, id)
    for arg in range(options.at + 1, request.argc):
        request.rewrite_arg(request.argv[arg], request.sizes[arg])


cdef int xtrim(Request request) noexcept nogil:
    cdef Trimming trimming
    cdef Key key
    cdef int found, arg = 2
    begin_trimming(&trimming)
    while arg < request.argc:
        if not read_trimming(request, &arg, &trimming):
            return request.reply_syntax_error()
        arg += 1
    if not trimming.strategy and not trimming.limit:
        return request.reply_error(b"ERR syntax error, XTRIM must be called with a trimming strategy")
    if not check_trimming(request, &trimming):
        return 0
    found = find_stream(request, &key, 1)
    if found != FOUND:
        return 0 if found == FAILED else request.reply_integer(0)
    if not has_memory_to_trim(request, stream_of(key.record), &trimming):
        return 0
    return request.reply_integer(trim(request, &key, &trimming, trimming.is_rough or trimming.references))


cdef int xsetid(Request request) noexcept nogil:
    cdef Key key
    cdef Stream* stream
    cdef StreamId id, max_deleted_id = 0
    cdef int64_t entries_added = -1
    cdef int found, arg
    if not exact_id(request, 2, &id):
        return 0
    for arg in range(3, request.argc, 2):
        if arg + 1 < request.argc and request.arg_is(arg, b"entriesadded"):
            if not request.integer(arg + 1, &entries_added):
                return 0
            if entries_added < 0:
                return request.reply_error(b"ERR entries_added must be positive")
        elif arg + 1 < request.argc and request.arg_is(arg, b"maxdeletedid"):
            if not exact_id(request, arg + 1, &max_deleted_id):
                return 0
            if id < max_deleted_id:
                return request.reply_error(
                    b"ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id"
                )
        else:
            return request.reply_syntax_error()
    found = find_stream(request, &key, 1)
    if found != FOUND:
        return request.reply_error(b"ERR no such key")
    stream = stream_of(key.record)
    if id < stream.max_deleted_id:
        return request.reply_error(b"ERR The ID specified in XSETID is smaller than current max_deleted_entry_id")
    if stream.length:
        if id < last_entry_id(stream):
            return request.reply_error(b"ERR The ID specified in XSETID is smaller than the target stream top item")
        if 0 <= entries_added < stream.length:
            return request.reply_error(
                b"ERR The entries_added specified in XSETID is smaller than the target stream length"
            )
    stream.last_id = id
    if entries_added >= 0:
        stream.entries_added = entries_added
    if max_deleted_id:
        stream.max_deleted_id = max_deleted_id
    fit_last_node(stream)  # XSETID follows the entries of a stream that is rebuilt from commands
    request.changed(&key, c"t", b"xsetid")
    return request.reply(b"+OK\r\n", 5)


# Reading


cdef int xlen(Request request) noexcept nogil:
    cdef Key key
    cdef int found = read_stream(request, &key, 1)
    return 0 if found == FAILED else request.reply_integer(stream_of(key.record).length if found else 0)


cdef int _range(Request request, int low_at, int high_at, bint reverse) noexcept nogil:
    cdef Key key
    cdef Cursor cursor
    cdef StreamId low, high
    cdef int64_t most = INT64_MAX
    cdef int found, arg
    if not low_id(request, low_at, &low) or not high_id(request, high_at, &high):
        return 0
    for arg in range(4, request.argc, 2):
        if arg + 1 == request.argc or not request.arg_is(arg, b"count"):
            return request.reply_syntax_error()
        if not request.integer(arg + 1, &most):
            return 0
    found = read_stream(request, &key, 1)
    if found == FAILED:
        return 0
    if found and most <= 0:
        return request.reply_null_array()
    if not found or low > high:
        return request.reply(b"*0\r\n", 4)
    if reverse:
        _reply_reversed(request, stream_of(key.record), low, high, most)
    else:
        open_cursor(&cursor, stream_of(key.record), low)
        reply_entries(request, &cursor, high, most)
    return 0


cdef void _reply_reversed(
    Request request, const Stream* stream, StreamId low, StreamId high, int64_t most
) noexcept nogil:
    cdef size_t position = request.out_bytes
    cdef int64_t replied = 0
    cdef Cursor cursor
    cdef Entry entry
    open_behind(&cursor, stream, high)
    while replied < most and entry_before(&cursor, &entry) and entry.id >= low:
        reply_entry(request, &cursor, &entry)
        replied += 1
    request.put_head(position, c"*", replied)


cdef int xrange_(Request request) noexcept nogil:
    return _range(request, 2, 3, False)


cdef int xrevrange(Request request) noexcept nogil:
    return _range(request, 3, 2, True)


# Command declarations: see node.registry.spec


OF_STREAMS = {"group": "stream", "categories": ["stream"], "since": "5.0.0"}

compiled(
    engine_handler(xadd), b"XADD", "Adds an entry to a stream, creating the stream if needed; returns the entry's ID.",
    arity=-5, flags=WRITE | DENYOOM | FAST,
    keys=[key_at(1, RW | UPDATE, "UPDATE instead of INSERT because of the optional trimming feature")],
    complexity="O(1), and O(M) for M entries that are trimmed", tips=["nondeterministic_output"], **OF_STREAMS,
)
compiled(
    engine_handler(xtrim), b"XTRIM",
    "Trims the oldest entries of a stream, to a maximum length or a minimum ID; returns how many were removed.",
    arity=-4, flags=WRITE, keys=[key_at(1, RW | DELETE)], complexity="O(M), M: entries removed; whole nodes are removed in one step",
    tips=["nondeterministic_output"], **OF_STREAMS,
)
compiled(
    engine_handler(xsetid), b"XSETID", "Sets the last ID and the counters of a stream; used for replication and copying.",
    arity=-3, flags=WRITE | DENYOOM | FAST, keys=[key_at(1, RW | UPDATE)], complexity="O(1)", **OF_STREAMS,
)
compiled(
    engine_handler(xlen), b"XLEN", "Returns the number of entries in a stream.",
    arity=2, flags=READONLY | FAST, keys=[key_at(1, RO)], complexity="O(1)", **OF_STREAMS,
)
compiled(
    engine_handler(xrange_), b"XRANGE", "Returns the entries of a stream within a range of IDs.",
    arity=-4, flags=READONLY, keys=[key_at(1, RO | ACCESS)], complexity="O(log N + M), M: entries returned", **OF_STREAMS,
)
compiled(
    engine_handler(xrevrange), b"XREVRANGE", "Returns the entries of a stream within a range of IDs, the last one first.",
    arity=-4, flags=READONLY, keys=[key_at(1, RO | ACCESS)], complexity="O(log N + M), M: entries returned", **OF_STREAMS,
)
