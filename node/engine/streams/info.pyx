# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""XINFO: reports on a stream, its groups and their consumers.

Source: the pages of its subcommands; t_stream.c of Redis 7.4.
"""

from libc.stdint cimport INT64_MAX, INT64_MIN, int64_t, uint32_t, uint64_t
from libc.string cimport strlen

from node.engine.command cimport engine_handler
from node.engine.core.limits cimport Limits
from node.engine.request cimport FOUND, Key, Request
from node.engine.streams.common cimport read_stream, reply_entries, reply_entry, reply_id, reply_owner
from node.engine.streams.groups cimport NEVER_MS, NOT_KNOWN, Consumer, Delivery, Group, lag_of
from node.engine.streams.ids cimport LAST_ID, StreamId, ms_of, seq_of
from node.engine.streams.names cimport find_name
from node.engine.streams.order cimport Order, Position, entry_at, id_of, last_entry, look_up, move_on, to_first
from node.engine.streams.producers cimport Producers, count_sent
from node.engine.streams.value cimport (
    Cursor, Entry, Radix, Stream, entry_before, next_entry, open_behind, open_cursor, stream_of,
)

from node.registry.help import help_reply
from node.registry.keyspec import key as key_at
from node.registry.spec import ACCESS, LOADING, READONLY, RO, STALE, Route, command, compiled, container


cdef enum:
    FULL_COUNT = 10
    KEY_BYTES = 16  # of a node in Redis's radix tree


cdef Stream* _read_stream(Request request, Key* key) noexcept nogil:
    """Looks up the stream; refuses the request and returns NULL if it is missing."""
    if read_stream(request, key, 2) == FOUND:
        return stream_of(key.record)
    request.reply_error(b"ERR no such key")
    return NULL


# Fields


cdef void _begin_map(Request request, int64_t fields) noexcept nogil:
    if request.version == 2:
        request.reply_length(c"*", 2 * fields)
    else:
        request.reply_length(c"%", fields)


cdef inline void _name(Request request, const char* name) noexcept nogil:
    request.reply_bulk(name, strlen(name))


cdef inline void _number(Request request, const char* name, int64_t number) noexcept nogil:
    _name(request, name)
    request.reply_integer(number)


cdef inline void _count(Request request, const char* name, int64_t count, int64_t unknown) noexcept nogil:
    """Replies with a count, or null if it is `unknown`."""
    if count == unknown:
        _name(request, name)
        request.reply_null()
    else:
        _number(request, name, count)


cdef inline void _id(Request request, const char* name, StreamId id) noexcept nogil:
    _name(request, name)
    reply_id(request, id)


cdef void _position(Request request, const Stream* stream, const Group* group) noexcept nogil:
    _id(request, b"last-delivered-id", group.last_id)
    _count(request, b"entries-read", group.entries_read, NOT_KNOWN)
    _count(request, b"lag", lag_of(stream, group), INT64_MIN)


# XINFO STREAM


cdef int64_t _radix_nodes(Stream* stream) noexcept nogil:
    """`_count_radix`, cached. Stream nodes are only added at the end, so count and end IDs identify them."""
    cdef const Order* nodes = &stream.nodes
    cdef Radix* radix = &stream.radix
    cdef Position position
    cdef StreamId first, last
    if not nodes.count:
        return 1
    to_first(&position)
    first, last = id_of(entry_at(nodes, &position)), id_of(last_entry(nodes))
    if radix.keys != nodes.count or radix.first != first or radix.last != last:
        radix.nodes, radix.keys, radix.first, radix.last = _count_radix(nodes), nodes.count, first, last
    return radix.nodes


cdef int64_t _count_radix(const Order* nodes) noexcept nogil:
    """The number of nodes in the radix tree that Redis would use to index the stream's nodes by first ID.

    A tree over keys of equal length has one node per key, one per branching point, and one per stretch
    without a branch.
    """
    cdef int[KEY_BYTES + 1] above  # -1, then the byte offsets of the branches on the path to the key, deepest last
    cdef int depth = 0, fork, before = -1
    cdef int64_t count = nodes.count
    cdef StreamId last, id
    cdef Position position
    above[0] = -1
    to_first(&position)
    last = id_of(entry_at(nodes, &position))
    while position.chunk < nodes.size:
        move_on(nodes, &position)
        if position.chunk < nodes.size:
            id = id_of(entry_at(nodes, &position))
            fork = _common_bytes(last, id)
            last = id
        else:
            fork = -1
        count += max(before, fork) + 1 < KEY_BYTES
        before = fork
        while depth and above[depth] > fork:
            depth -= 1
            count += 1 + (above[depth + 1] > max(above[depth], fork) + 1)
        if above[depth] < fork:
            depth += 1
            above[depth] = fork
    return count


cdef int _common_bytes(StreamId one, StreamId other) noexcept nogil:
    """The length in bytes of the common prefix of two IDs, which must differ."""
    cdef uint64_t difference = ms_of(one) ^ ms_of(other)
    cdef int common = 0
    if not difference:
        difference, common = seq_of(one) ^ seq_of(other), 8
    while not difference >> 56:
        difference <<= 8
        common += 1
    return common


cdef int stream_(Request request) noexcept nogil:
    cdef Key key
    cdef Stream* stream = _read_stream(request, &key)
    cdef int64_t most = FULL_COUNT
    if stream == NULL:
        return 0
    if request.argc > 3:
        if not request.arg_is(3, b"full") or not (
            request.argc == 4 or (request.argc == 6 and request.arg_is(4, b"count"))
        ):
            return request.reply_error_with_arg(
                b"ERR unknown subcommand or wrong number of arguments for '", 1, b"'. Try XINFO HELP."
            )
        if request.argc == 6 and not request.integer(5, &most):
            return 0
        most = INT64_MAX if not most else most if most > 0 else FULL_COUNT
    _begin_map(request, 15 if request.argc > 3 else 16)
    _number(request, b"length", stream.length)
    _number(request, b"radix-tree-keys", stream.nodes.count)
    _number(request, b"radix-tree-nodes", _radix_nodes(stream))
    _id(request, b"last-generated-id", stream.last_id)
    _id(request, b"max-deleted-entry-id", stream.max_deleted_id)
    _number(request, b"entries-added", stream.entries_added)
    _id(request, b"recorded-first-entry-id", stream.first_id)
    _reply_producers(request, stream.producers)
    if request.argc > 3:
        _reply_full(request, stream, most)
    else:
        _reply_ends(request, stream)
    return 0


cdef void _reply_producers(Request request, const Producers* producers) noexcept nogil:
    """Replies with the IDMP fields. A stream without producers reports the settings that it would get."""
    cdef const Limits* limits = &request.db.small
    cdef int64_t names = 0, sent = 0
    if producers != NULL:
        count_sent(producers, request.now_ms, &names, &sent)
    _number(request, b"idmp-duration", limits.idmp_duration_s if producers == NULL else producers.duration_s)
    _number(request, b"idmp-maxsize", limits.idmp_entries if producers == NULL else producers.most)
    _number(request, b"pids-tracked", names)
    _number(request, b"iids-tracked", sent)
    _number(request, b"iids-added", 0 if producers == NULL else producers.added)
    _number(request, b"iids-duplicates", 0 if producers == NULL else producers.duplicates)


cdef void _reply_ends(Request request, const Stream* stream) noexcept nogil:
    cdef Cursor cursor
    cdef Entry entry
    _number(request, b"groups", stream.groups.count)
    _name(request, b"first-entry")
    open_cursor(&cursor, stream, 0)
    if next_entry(&cursor, &entry):
        reply_entry(request, &cursor, &entry)
    else:
        request.reply_null()
    _name(request, b"last-entry")
    open_behind(&cursor, stream, LAST_ID)
    if entry_before(&cursor, &entry):
        reply_entry(request, &cursor, &entry)
    else:
        request.reply_null()


cdef void _reply_full(Request request, const Stream* stream, int64_t most) noexcept nogil:
    cdef Cursor cursor
    cdef const Group* group
    cdef uint32_t at, nth
    _name(request, b"entries")
    open_cursor(&cursor, stream, 0)
    reply_entries(request, &cursor, LAST_ID, most)
    _name(request, b"groups")
    request.reply_length(c"*", stream.groups.count)
    for at in range(stream.groups.count):
        group = <const Group*> stream.groups.items[at]
        _begin_map(request, 8)
        _name(request, b"name")
        request.reply_bulk(group.name.text, group.name.size)
        _position(request, stream, group)
        _number(request, b"pel-count", group.pending.count)
        _number(request, b"nacked-count", 0 if group.ages == NULL else group.ages.given_back)
        _reply_pending(request, group, NULL, most)
        _name(request, b"consumers")
        request.reply_length(c"*", group.consumers.count)
        for nth in range(group.consumers.count):
            _reply_consumer(request, group, <const Consumer*> group.consumers.items[nth], most)


cdef void _reply_consumer(Request request, const Group* group, const Consumer* consumer, int64_t most) noexcept nogil:
    _begin_map(request, 5)
    _name(request, b"name")
    request.reply_bulk(consumer.name.text, consumer.name.size)
    _number(request, b"seen-time", consumer.seen_ms)
    _number(request, b"active-time", consumer.active_ms)
    _number(request, b"pel-count", consumer.pending.count)
    _reply_pending(request, group, consumer, most)


cdef void _reply_pending(Request request, const Group* group, const Consumer* consumer, int64_t most) noexcept nogil:
    """Replies with the first `most` pending entries of a consumer, or of the group if `consumer` is NULL."""
    cdef const Order* pending = &group.pending if consumer == NULL else &consumer.pending
    cdef const Delivery* delivery
    cdef Position position
    cdef int64_t _
    _name(request, b"pending")
    to_first(&position)
    most = min(most, <int64_t> pending.count)
    request.reply_length(c"*", most)
    for _ in range(most):
        delivery = <const Delivery*> look_up(&group.pending, id_of(entry_at(pending, &position)))
        request.reply_length(c"*", 4 if consumer == NULL else 3)
        reply_id(request, delivery.id)
        if consumer == NULL:
            reply_owner(request, delivery)
        request.reply_integer(delivery.time_ms)
        request.reply_integer(delivery.count)
        move_on(pending, &position)


# XINFO GROUPS and CONSUMERS


cdef int groups(Request request) noexcept nogil:
    cdef Key key
    cdef const Stream* stream = _read_stream(request, &key)
    cdef const Group* group
    cdef uint32_t at
    if stream == NULL:
        return 0
    request.reply_length(c"*", stream.groups.count)
    for at in range(stream.groups.count):
        group = <const Group*> stream.groups.items[at]
        _begin_map(request, 6)
        _name(request, b"name")
        request.reply_bulk(group.name.text, group.name.size)
        _number(request, b"consumers", group.consumers.count)
        _number(request, b"pending", group.pending.count)
        _position(request, stream, group)
    return 0


cdef int consumers(Request request) noexcept nogil:
    cdef Key key
    cdef const Stream* stream = _read_stream(request, &key)
    cdef const Group* group
    cdef const Consumer* consumer
    cdef uint32_t at
    if stream == NULL:
        return 0
    group = <const Group*> find_name(&stream.groups, request.argv[3], request.sizes[3])
    if group == NULL:
        request.reply_error_with_arg(b"NOGROUP No such consumer group '", 3, b"' for key name '")
        return request.append_error(2, b"'")
    request.reply_length(c"*", group.consumers.count)
    for at in range(group.consumers.count):
        consumer = <const Consumer*> group.consumers.items[at]
        _begin_map(request, 4)
        _name(request, b"name")
        request.reply_bulk(consumer.name.text, consumer.name.size)
        _number(request, b"pending", consumer.pending.count)
        _number(request, b"idle", max(request.now_ms - consumer.seen_ms, 0))
        _number(
            request, b"inactive", NEVER_MS if consumer.active_ms == NEVER_MS else request.now_ms - consumer.active_ms
        )
    return 0


# Command declarations: see node.registry.spec


OF_STREAMS = {"group": "stream", "categories": ["stream"], "since": "5.0.0", "keys": [key_at(2, RO | ACCESS)]}

container(b"XINFO", group="stream", since="5.0.0", summary="Commands that inspect streams.")

compiled(
    engine_handler(stream_), b"XINFO|STREAM", "Describes a stream; FULL adds its entries, groups and consumers.",
    arity=-3, flags=READONLY, complexity="O(1)", **OF_STREAMS,
)
compiled(
    engine_handler(groups), b"XINFO|GROUPS", "Returns the consumer groups of a stream.",
    arity=3, flags=READONLY, complexity="O(1)", **OF_STREAMS,
)
compiled(
    engine_handler(consumers), b"XINFO|CONSUMERS", "Returns the consumers of a group.",
    arity=4, flags=READONLY, complexity="O(1)", tips=["nondeterministic_output"], **OF_STREAMS,
)


@command(
    b"XINFO|HELP", arity=2, group="stream", since="5.0.0", flags=LOADING | STALE, complexity="O(1)", categories=["stream"],
    route=Route.ANYWHERE,
)
def help_(_call, _argv):
    """Returns helpful text about the subcommands."""
    return help_reply(
        "XINFO",
        (
            "CONSUMERS <key> <groupname>",
            "    Return the consumers of a group.",
            "GROUPS <key>",
            "    Return the consumer groups of a stream.",
            "STREAM <key> [FULL [COUNT <count>]]",
            "    Describe a stream.",
        ),
    )
