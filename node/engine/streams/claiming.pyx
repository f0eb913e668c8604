# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Stream commands on pending entries: XACK, XNACK, XPENDING, XCLAIM, XAUTOCLAIM.

XCLAIM and XAUTOCLAIM are propagated as an XCLAIM for each changed delivery, with its resulting time and
count, an XACK for each removed delivery, and an XGROUP CREATECONSUMER if no XCLAIM creates a new consumer.

Source: the pages of these commands; t_stream.c of Redis 7.2 for the order of checks; the running redis-server 8.8.
"""

from libc.stdint cimport INT32_MAX, INT64_MAX, int64_t, uint32_t

from node.engine.core.buffer cimport Buffer, append, close
from node.engine.core.spliced cimport Spliced, append_spliced, close_spliced
from node.engine.command cimport engine_handler
from node.engine.core.numbers cimport parse_integer
from node.engine.request cimport FOUND, NOT_REWRITTEN, FAILED, Key, Request
from node.engine.core.shadows cimport Shadow, shadow_of
from node.engine.streams.ages cimport keep_ages, missing_ages_bytes
from node.engine.streams.common cimport (
    delivery_bytes, exact_id, high_id, low_id, read_stream, reply_entry, reply_id, reply_owner, rewrite_acknowledged,
    rewrite_claim, rewrite_consumer, rewrite_position,
)
from node.engine.streams.groups cimport Consumer, Delivery, Group, acknowledge, add_consumer, add_delivery, hand_over
from node.engine.streams.ids cimport StreamId, parse_id
from node.engine.streams.names cimport find_name
from node.engine.streams.order cimport Order, Position, entry_at, id_of, last_entry, look_up, move_on, seek, to_first
from node.engine.streams.value cimport Cursor, Entry, Stream, find_entry, stream_of

from node.registry.keyspec import key as key_at
from node.registry.spec import ACCESS, DELETE, FAST, READONLY, RO, RW, UPDATE, WRITE, compiled


cdef enum:
    NOT_GIVEN = -1
    NOT_IDLE = -1  # the idle time reported for an entry without an owner
    COUNT_USUAL = 100  # XAUTOCLAIM's default COUNT
    ATTEMPTS = 10  # XAUTOCLAIM scans at most this many times COUNT entries

    # XNACK's modes: how releasing an entry affects its delivery count
    SILENT = 1  # the delivery does not count
    FAIL = 2  # the delivery counts
    FATAL = 3  # sets the maximum count: the entry should not be delivered again


cdef Group* _read_group(Request request, Key* key) noexcept nogil:
    """Looks up the group named after the key; refuses the request and returns NULL if it is missing."""
    cdef int found = read_stream(request, key, 1)
    cdef Group* group = NULL
    if found == FOUND:
        group = <Group*> find_name(&stream_of(key.record).groups, request.argv[2], request.sizes[2])
    if group == NULL and found != FAILED:
        request.reply_error_with_arg(b"NOGROUP No such key '", 1, b"' or consumer group '")
        request.append_error(2, b"'")
    return group


cdef int xack(Request request) noexcept nogil:
    cdef Key key
    cdef Group* group = NULL
    cdef StreamId id
    cdef int arg, acknowledged = 0, found = read_stream(request, &key, 1)
    if found == FAILED:
        return 0
    if found:
        group = <Group*> find_name(&stream_of(key.record).groups, request.argv[2], request.sizes[2])
    if group == NULL:
        return request.reply_integer(0)
    for arg in range(3, request.argc):
        if not exact_id(request, arg, &id):
            return 0
    for arg in range(3, request.argc):
        parse_id(request.argv[arg], request.sizes[arg], 0, &id)
        acknowledged += acknowledge(shadow_of(&stream_of(key.record).head), group, id)
    if acknowledged:
        request.changed(&key, c"t", b"")
    return request.reply_integer(acknowledged)


# XNACK


cdef struct Return:  # XNACK's parsed arguments
    int mode
    int first, count  # index of the first ID argument, and the number of IDs
    int64_t times  # RETRYCOUNT; NOT_GIVEN: the mode decides
    bint forces  # FORCE: also release entries that are not pending


cdef bint _read_return(Request request, Return* asked) noexcept nogil:
    """Parses XNACK's arguments; False if the request is refused."""
    cdef int64_t count
    cdef int arg = 4
    asked.mode = (
        SILENT if request.arg_is(3, b"silent") else FAIL if request.arg_is(3, b"fail") else
        FATAL if request.arg_is(3, b"fatal") else 0
    )
    if not asked.mode:
        request.reply_error(b"ERR mode must be SILENT, FAIL, or FATAL")
        return False
    asked.first, asked.times, asked.forces = 0, NOT_GIVEN, False
    while arg < request.argc:
        if arg + 1 < request.argc and request.arg_is(arg, b"ids"):
            if not parse_integer(request.argv[arg + 1], request.sizes[arg + 1], &count) or not 0 < count <= INT32_MAX:
                request.reply_error(b"ERR numids must be a positive integer")
                return False
            if count > request.argc - arg - 2:
                request.reply_error(b"ERR number of IDs doesn't match numids")
                return False
            asked.first, asked.count = arg + 2, <int> count
            arg = asked.first + asked.count - 1
        elif arg + 1 < request.argc and request.arg_is(arg, b"retrycount"):
            arg += 1
            if not request.integer(arg, &asked.times):
                return False
            if asked.times < 0:
                request.reply_error(b"ERR Invalid RETRYCOUNT value, must be >= 0")
                return False
        elif request.arg_is(arg, b"force"):
            asked.forces = True
        else:
            request.reply_error_with_arg(b"ERR Unrecognized XNACK option '", arg, b"'")
            return False
        arg += 1
    if not asked.first:
        request.reply_error(b"ERR syntax error, expected IDS keyword")
        return False
    return True


cdef int64_t _times_after(const Return* asked, int64_t times) noexcept nogil:
    """The delivery count after XNACK for an entry that was delivered `times` times."""
    if asked.times != NOT_GIVEN:
        return asked.times
    return times if asked.mode == FAIL else INT64_MAX if asked.mode == FATAL else max(times - 1, 0)


cdef int xnack(Request request) noexcept nogil:
    cdef Key key
    cdef Return asked
    cdef Group* group = _read_group(request, &key)
    cdef Delivery* delivery
    cdef Cursor cursor
    cdef Entry entry
    cdef StreamId id
    cdef int arg, given_back = 0
    if group == NULL or not _read_return(request, &asked) or not request.has_memory(missing_ages_bytes(group)):
        return 0
    cdef Shadow* shadow = shadow_of(&stream_of(key.record).head)
    for arg in range(asked.first, asked.first + asked.count):
        if not exact_id(request, arg, &id):
            return 0
    for arg in range(asked.first, asked.first + asked.count):
        parse_id(request.argv[arg], request.sizes[arg], 0, &id)
        delivery = <Delivery*> look_up(&group.pending, id)
        if delivery == NULL and not (asked.forces and find_entry(&cursor, stream_of(key.record), id, &entry)):
            continue
        if group.ages == NULL:
            keep_ages(shadow, group)
            delivery = <Delivery*> look_up(&group.pending, id)
        if delivery == NULL:
            add_delivery(shadow, group, id, NULL, 0, _times_after(&asked, 0))
        else:
            delivery = hand_over(shadow, group, delivery, NULL, 0)
            delivery.count = _times_after(&asked, delivery.count)
        given_back += 1
    if given_back:
        request.changed(&key, c"t", b"")
    return request.reply_integer(given_back)


# XPENDING


cdef int xpending(Request request) noexcept nogil:
    cdef Key key
    cdef const Group* group
    cdef StreamId low, high
    cdef int64_t most, min_idle_ms = 0
    cdef int at = 3
    if request.argc > 3:
        if not 6 <= request.argc <= 9:
            return request.reply_syntax_error()
        if request.arg_is(3, b"idle"):
            if not request.integer(4, &min_idle_ms):
                return 0
            if request.argc < 8:
                return request.reply_syntax_error()
            at = 5
        if not request.integer(at + 2, &most) or not low_id(request, at, &low) or not high_id(request, at + 1, &high):
            return 0
    group = _read_group(request, &key)
    if group == NULL:
        return 0
    if request.argc == 3:
        _reply_summary(request, group)
    else:
        _reply_listing(request, group, low, high, most, min_idle_ms, at + 3 if at + 3 < request.argc else 0)
    return 0


cdef void _reply_summary(Request request, const Group* group) noexcept nogil:
    cdef const Consumer* consumer
    cdef Position first
    cdef size_t position
    cdef int64_t replied = 0
    cdef uint32_t at
    request.reply(b"*4\r\n", 4)
    request.reply_integer(group.pending.count)
    if not group.pending.count:
        request.reply_null()
        request.reply_null()
        request.reply_null_array()
        return
    to_first(&first)
    reply_id(request, id_of(entry_at(&group.pending, &first)))
    reply_id(request, id_of(last_entry(&group.pending)))
    position = request.out_bytes
    for at in range(group.consumers.count):
        consumer = <const Consumer*> group.consumers.items[at]
        if consumer.pending.count:
            request.reply(b"*2\r\n", 4)
            request.reply_bulk(consumer.name.text, consumer.name.size)
            request.reply_integer_bulk(consumer.pending.count)
            replied += 1
    request.put_head(position, c"*", replied)


cdef void _reply_listing(
    Request request, const Group* group, StreamId low, StreamId high, int64_t most, int64_t min_idle_ms, int of
) noexcept nogil:
    """Replies with the pending entries between two IDs, for the consumer named in argument `of` (0: all)."""
    cdef const Order* pending = &group.pending
    cdef const Consumer* consumer
    cdef const Delivery* delivery
    cdef Position here
    cdef size_t position = request.out_bytes
    cdef int64_t replied = 0, idle_ms
    cdef StreamId id
    if of:
        consumer = <const Consumer*> find_name(&group.consumers, request.argv[of], request.sizes[of])
        if consumer == NULL:
            request.reply(b"*0\r\n", 4)
            return
        pending = &consumer.pending
    seek(pending, low, &here)
    while here.chunk < pending.size and replied < most:
        id = id_of(entry_at(pending, &here))
        if id > high:
            break
        delivery = <const Delivery*> (look_up(&group.pending, id) if of else entry_at(pending, &here))
        idle_ms = request.now_ms - delivery.time_ms
        if delivery.consumer == NULL or not min_idle_ms or idle_ms >= min_idle_ms:
            request.reply(b"*4\r\n", 4)
            reply_id(request, id)
            reply_owner(request, delivery)
            request.reply_integer(NOT_IDLE if delivery.consumer == NULL else max(idle_ms, 0))
            request.reply_integer(delivery.count)
            replied += 1
        move_on(pending, &here)
    request.put_head(position, c"*", replied)


# Claiming


cdef struct Claims:  # the state of one XCLAIM or XAUTOCLAIM
    Key key
    Stream* stream
    Group* group
    Consumer* consumer
    bint is_new  # this command created the consumer
    int64_t min_idle_ms
    int64_t time_ms  # the delivery time to set
    int64_t count  # the delivery count to set; NOT_GIVEN: increment it, except with JUSTID
    bint only_ids, forces
    StreamId last_id
    int64_t claimed
    bint has_changed


cdef void _begin_claims(Request request, Claims* claims) noexcept nogil:
    """Looks up or creates the claiming consumer, and updates its seen time."""
    cdef Group* group = claims.group
    claims.stream, claims.claimed, claims.has_changed = stream_of(claims.key.record), 0, False
    claims.consumer = <Consumer*> find_name(&group.consumers, request.argv[3], request.sizes[3])
    claims.is_new = claims.consumer == NULL
    if claims.is_new:
        claims.consumer = add_consumer(group, request.argv[3], request.sizes[3], request.now_ms)
        request.changed(&claims.key, c"t", b"xgroup-createconsumer")
    claims.consumer.seen_ms = request.now_ms


cdef void _claim(Request request, Claims* claims, Delivery* delivery, const Cursor* cursor, const Entry* entry) noexcept nogil:
    """Assigns a pending entry to the consumer if it has no owner or has been idle long enough."""
    if delivery.consumer != NULL and claims.min_idle_ms and request.now_ms - delivery.time_ms < claims.min_idle_ms:
        return
    delivery = hand_over(shadow_of(&claims.stream.head), claims.group, delivery, claims.consumer, claims.time_ms)
    if claims.count != NOT_GIVEN:
        delivery.count = claims.count
    elif not claims.only_ids:
        delivery.count += delivery.count < INT64_MAX
    _reply_claimed(request, claims, delivery, cursor, entry)


cdef void _reply_claimed(
    Request request, Claims* claims, const Delivery* delivery, const Cursor* cursor, const Entry* entry
) noexcept nogil:
    claims.consumer.active_ms = request.now_ms
    claims.claimed += 1
    claims.has_changed = True
    if claims.only_ids:
        reply_id(request, entry.id)
    else:
        reply_entry(request, cursor, entry)
    rewrite_claim(request, &claims.key, claims.group, delivery)


cdef void _forget(Request request, Claims* claims, const Delivery* delivery) noexcept nogil:
    """Removes a pending entry that was deleted from the stream."""
    rewrite_acknowledged(request, &claims.key, claims.group, delivery.id)
    acknowledge(shadow_of(&claims.stream.head), claims.group, delivery.id)
    claims.has_changed = True


cdef void _end_claims(Request request, Claims* claims, bint has_moved) noexcept nogil:
    """Records and propagates the remaining changes. `has_moved`: the group's last ID was set."""
    cdef Spliced rewritten
    if claims.has_changed or has_moved:
        request.changed(&claims.key, c"t", b"")
    if has_moved and not claims.claimed:  # each claim carries the position
        rewrite_position(request, &claims.key, claims.group)
    if claims.is_new and not claims.claimed:  # CREATECONSUMER must be propagated first
        if request.rewritten_count == NOT_REWRITTEN:
            rewrite_consumer(request, &claims.key, claims.group, 3)
            return
        rewritten = request.rewritten
        request.rewritten = Spliced(Buffer(NULL, 0, 0), Buffer(NULL, 0, 0), NULL)
        rewrite_consumer(request, &claims.key, claims.group, 3)
        append_spliced(&request.rewritten, &rewritten)
        close_spliced(&rewritten)


cdef bint _read_claim_options(Request request, Claims* claims, int arg) noexcept nogil:
    """Parses XCLAIM's options from `arg` on; False if the request is refused."""
    cdef int64_t number
    cdef const char* wrong
    claims.forces = claims.only_ids = False
    claims.count, claims.last_id, claims.time_ms = NOT_GIVEN, 0, request.now_ms
    while arg < request.argc:
        if request.arg_is(arg, b"force"):
            claims.forces = True
        elif request.arg_is(arg, b"justid"):
            claims.only_ids = True
        elif arg + 1 < request.argc and request.arg_is(arg, b"lastid"):
            arg += 1
            if not exact_id(request, arg, &claims.last_id):
                return False
        elif arg + 1 < request.argc and (
            request.arg_is(arg, b"idle") or request.arg_is(arg, b"time") or request.arg_is(arg, b"retrycount")
        ):
            arg += 1
            if not parse_integer(request.argv[arg], request.sizes[arg], &number):
                wrong = b"ERR Invalid RETRYCOUNT option argument for XCLAIM"
                if request.arg_is(arg - 1, b"idle"):
                    wrong = b"ERR Invalid IDLE option argument for XCLAIM"
                elif request.arg_is(arg - 1, b"time"):
                    wrong = b"ERR Invalid TIME option argument for XCLAIM"
                request.reply_error(wrong)
                return False
            if request.arg_is(arg - 1, b"retrycount"):
                claims.count = number if number >= 0 else NOT_GIVEN
            elif request.arg_is(arg - 1, b"time"):
                claims.time_ms = number
            else:
                claims.time_ms = request.now_ms - number if number >= 0 else request.now_ms
        else:
            request.reply_error_with_arg(b"ERR Unrecognized XCLAIM option '", arg, b"'")
            return False
        arg += 1
    # A time in the future or before 1970 comes from a wrong clock, which is no reason to fail. A primary's
    # clock may be ahead of ours.
    if claims.time_ms < 0 or (claims.time_ms > request.now_ms and not request.from_primary):
        claims.time_ms = request.now_ms
    return True


cdef bint _read_min_idle(Request request, Claims* claims, const char* wrong) noexcept nogil:
    if not parse_integer(request.argv[4], request.sizes[4], &claims.min_idle_ms):
        request.reply_error(wrong)
        return False
    claims.min_idle_ms = max(claims.min_idle_ms, 0)
    return True


cdef inline bint _has_memory(Request request, const Claims* claims, int64_t count) noexcept nogil:
    return request.has_memory(count * delivery_bytes(request, &claims.key, 2))


cdef int xclaim(Request request) noexcept nogil:
    cdef Claims claims
    cdef Cursor cursor
    cdef Entry entry
    cdef Delivery* delivery
    cdef StreamId id
    cdef size_t position
    cdef int arg, end = 5
    cdef bint has_moved
    claims.group = _read_group(request, &claims.key)
    if claims.group == NULL or not _read_min_idle(request, &claims, b"ERR Invalid min-idle-time argument for XCLAIM"):
        return 0
    while end < request.argc and parse_id(request.argv[end], request.sizes[end], 0, &id):
        end += 1
    if not _read_claim_options(request, &claims, end) or not _has_memory(request, &claims, end - 5):
        return 0
    has_moved = claims.last_id > claims.group.last_id
    if has_moved:
        claims.group.last_id = claims.last_id
    _begin_claims(request, &claims)
    position = request.out_bytes
    for arg in range(5, end):
        parse_id(request.argv[arg], request.sizes[arg], 0, &id)
        delivery = <Delivery*> look_up(&claims.group.pending, id)
        if delivery == NULL and not claims.forces:
            continue
        if not find_entry(&cursor, claims.stream, id, &entry):
            if delivery != NULL:
                _forget(request, &claims, delivery)
        elif delivery != NULL:
            _claim(request, &claims, delivery, &cursor, &entry)
        else:
            # Without RETRYCOUNT, count both the original delivery and this claim.
            delivery = add_delivery(
                shadow_of(&claims.stream.head), claims.group, id, claims.consumer, claims.time_ms,
                claims.count if claims.count != NOT_GIVEN else 1 if claims.only_ids else 2
            )
            _reply_claimed(request, &claims, delivery, &cursor, &entry)
    request.put_head(position, c"*", claims.claimed)
    _end_claims(request, &claims, has_moved)
    return 0


cdef int xautoclaim(Request request) noexcept nogil:
    cdef Claims claims
    cdef Buffer gone
    cdef StreamId start
    cdef int64_t most = COUNT_USUAL
    cdef int arg = 6
    if not _read_min_idle(request, &claims, b"ERR Invalid min-idle-time argument for XAUTOCLAIM"):
        return 0
    if not low_id(request, 5, &start):
        return 0
    claims.only_ids = False
    while arg < request.argc:
        if arg + 1 < request.argc and request.arg_is(arg, b"count"):
            arg += 1
            if not parse_integer(request.argv[arg], request.sizes[arg], &most) or not 1 <= most <= INT64_MAX // 16:
                return request.reply_error(b"ERR COUNT must be > 0")
        elif request.arg_is(arg, b"justid"):
            claims.only_ids = True
        else:
            return request.reply_syntax_error()
        arg += 1
    claims.group = _read_group(request, &claims.key)
    if claims.group == NULL or not _has_memory(request, &claims, min(most, <int64_t> claims.group.pending.count)):
        return 0
    claims.count, claims.time_ms = NOT_GIVEN, request.now_ms
    _begin_claims(request, &claims)
    request.reply(b"*3\r\n", 4)
    gone.start, gone.size, gone.capacity = NULL, 0, 0
    _claim_from(request, &claims, start, most, &gone)
    _reply_gone(request, &claims, &gone)
    close(&gone)
    _end_claims(request, &claims, False)
    return 0


cdef void _claim_from(Request request, Claims* claims, StreamId start, int64_t most, Buffer* gone) noexcept nogil:
    """Claims up to `most` pending entries from `start` on; collects the IDs of deleted ones in `gone`.

    Replies with the cursor for the next call and the claimed entries.
    """
    cdef Order* pending = &claims.group.pending
    cdef int64_t attempts = most * ATTEMPTS, done = 0
    cdef size_t position = request.out_bytes, behind
    cdef StreamId following = 0
    cdef Delivery* delivery
    cdef Cursor cursor
    cdef Entry entry
    cdef Position here
    seek(pending, start, &here)
    while here.chunk < pending.size:
        delivery = <Delivery*> entry_at(pending, &here)
        if not attempts or done == most:
            following = delivery.id
            break
        attempts -= 1
        if find_entry(&cursor, claims.stream, delivery.id, &entry):
            _claim(request, claims, delivery, &cursor, &entry)
        else:
            append(gone, &delivery.id, sizeof(StreamId))
        done = claims.claimed + <int64_t> (gone.size // sizeof(StreamId))
        move_on(pending, &here)
    behind = request.out_bytes
    reply_id(request, following)
    request.reply_length(c"*", claims.claimed)
    request.put_before(position, behind)


cdef void _reply_gone(Request request, Claims* claims, const Buffer* gone) noexcept nogil:
    """Replies with the IDs of pending entries that were deleted, and removes them from the group."""
    cdef size_t nth, count = gone.size // sizeof(StreamId)
    cdef const StreamId* ids = <const StreamId*> gone.start
    request.reply_length(c"*", count)
    for nth in range(count):
        reply_id(request, ids[nth])
        _forget(request, claims, <const Delivery*> look_up(&claims.group.pending, ids[nth]))


# Command declarations: see node.registry.spec


OF_STREAMS = {"group": "stream", "categories": ["stream"]}

compiled(
    engine_handler(xack), b"XACK",
    "Acknowledges entries, which removes them from a group's pending list; returns how many were pending.",
    arity=-4, since="5.0.0", flags=WRITE | FAST, keys=[key_at(1, RW | UPDATE)], complexity="O(M log N), M: IDs given",
    **OF_STREAMS,
)
compiled(
    engine_handler(xnack), b"XNACK", "Releases pending entries, so that another consumer can claim them at once; returns how many.",
    arity=-7, since="8.8.0", flags=WRITE | FAST, keys=[key_at(1, RW | UPDATE)], complexity="O(M log N), M: IDs given",
    **OF_STREAMS,
)
compiled(
    engine_handler(xpending), b"XPENDING", "Returns the entries pending in a group, or a summary of them.",
    arity=-3, since="5.0.0", flags=READONLY, keys=[key_at(1, RO | ACCESS)],
    complexity="O(log N + M), M: entries or consumers examined", tips=["nondeterministic_output"], **OF_STREAMS,
)
compiled(
    engine_handler(xclaim), b"XCLAIM", "Transfers pending entries to a consumer; returns the entries claimed.",
    arity=-6, since="5.0.0", flags=WRITE | FAST, keys=[key_at(1, RW | ACCESS | UPDATE)], complexity="O(M log N), M: IDs given",
    tips=["nondeterministic_output"], **OF_STREAMS,
)
compiled(
    engine_handler(xautoclaim), b"XAUTOCLAIM",
    "Transfers entries that have been idle for a minimum time to a consumer; returns the entries claimed.",
    arity=-6, since="6.2.0", flags=WRITE | FAST, keys=[key_at(1, RW | ACCESS | DELETE)], complexity="O(log N + COUNT)",
    tips=["nondeterministic_output"], **OF_STREAMS,
)
