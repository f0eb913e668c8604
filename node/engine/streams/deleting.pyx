# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Stream commands that delete entries by ID: XDEL, XDELEX, XACKDEL.

They are propagated as commands that every version knows: XDEL for deleted entries, and XACK for entries that
are no longer pending.

Source: the pages of these commands; the running redis-server 8.8 for the order of checks.
"""

from libc.stdint cimport int64_t

from node.engine.core.buffer cimport Buffer, append, close
from node.engine.command cimport engine_handler
from node.engine.core.numbers cimport parse_integer
from node.engine.request cimport FOUND, FAILED, Key, Request
from node.engine.core.shadows cimport shadow_of
from node.engine.streams.common cimport drop_references, exact_id, find_stream, rewrite_ids
from node.engine.streams.groups cimport Group, acknowledge, is_referred_to
from node.engine.streams.ids cimport StreamId, parse_id
from node.engine.streams.names cimport find_name
from node.engine.streams.trimming cimport ACKED, DELREF, NOT_SAID, read_references
from node.engine.streams.value cimport remove_entry, stream_of

from node.registry.keyspec import key as key_at
from node.registry.spec import DELETE, FAST, RW, UPDATE, WRITE, compiled


cdef enum:
    # The replies of XDELEX and XACKDEL, per entry
    NOT_THERE = -1
    DELETED = 1
    STILL_REFERRED_TO = 2


cdef int xdel(Request request) noexcept nogil:
    cdef Key key
    cdef StreamId id
    cdef int arg, removed = 0, found = find_stream(request, &key, 1)
    if found != FOUND:
        return 0 if found == FAILED else request.reply_integer(0)
    for arg in range(2, request.argc):
        if not exact_id(request, arg, &id):
            return 0
    for arg in range(2, request.argc):
        parse_id(request.argv[arg], request.sizes[arg], 0, &id)
        removed += remove_entry(stream_of(key.record), id)
    if removed:
        request.changed(&key, c"t", b"xdel")
    return request.reply_integer(removed)


# XDELEX and XACKDEL


cdef struct Deletion:  # the parsed request and its results
    int references
    int first, count  # index of the first ID argument, and the number of IDs
    Buffer acknowledged, removed, dropped  # IDs; `dropped`: to acknowledge in all groups, for DELREF


cdef bint _read_deletion(Request request, int arg, Deletion* asked) noexcept nogil:
    """Parses the arguments from `arg` on; False if the request is refused."""
    cdef int64_t count
    asked.references, asked.first, asked.count = NOT_SAID, 0, 0
    while arg < request.argc:
        if request.arg_is(arg, b"ids") and arg + 1 < request.argc:
            if not parse_integer(request.argv[arg + 1], request.sizes[arg + 1], &count) or count <= 0:
                request.reply_error(b"ERR Number of IDs must be a positive integer")
                return False
            if count > request.argc - arg - 2:
                request.reply_error(b"ERR The `numids` parameter must match the number of arguments")
                return False
            asked.first, asked.count = arg + 2, <int> count
            arg += 1 + asked.count
        elif not read_references(request, arg, &asked.references):
            request.reply_syntax_error()
            return False
        arg += 1
    if not asked.first:
        request.reply_syntax_error()
    return asked.first > 0


cdef int _reply_nothing(Request request, const Deletion* asked) noexcept nogil:
    """Replies NOT_THERE for every ID, when the stream or the group does not exist."""
    cdef int _
    request.reply_length(c"*", asked.count)
    for _ in range(asked.count):
        request.reply_integer(NOT_THERE)
    return 0


cdef bint _begin(Request request, Deletion* asked) noexcept nogil:
    """Validates the IDs and starts the reply; False if the request is refused."""
    cdef StreamId id
    cdef int arg
    for arg in range(asked.first, asked.first + asked.count):
        if not exact_id(request, arg, &id):
            return False
    asked.acknowledged = asked.removed = asked.dropped = Buffer(start=NULL, size=0, capacity=0)
    request.reply_length(c"*", asked.count)
    return True


cdef int _delete(Key* key, StreamId id, Deletion* asked) noexcept nogil:
    """Deletes an entry if the options allow it; returns the reply code for it."""
    if asked.references == ACKED and is_referred_to(&stream_of(key.record).groups, id):
        return STILL_REFERRED_TO
    if asked.references == DELREF:
        append(&asked.dropped, &id, sizeof(StreamId))
    if not remove_entry(stream_of(key.record), id):
        return NOT_THERE
    append(&asked.removed, &id, sizeof(StreamId))
    return DELETED


cdef void _end(Request request, Key* key, const Group* group, Deletion* asked) noexcept nogil:
    """Records and propagates the changes."""
    cdef bint has_changed = asked.acknowledged.size > 0
    if has_changed:
        rewrite_ids(request, b"XACK", key, group, &asked.acknowledged)
    if asked.dropped.size and drop_references(request, key, &asked.dropped):
        has_changed = True
    if asked.removed.size:
        rewrite_ids(request, b"XDEL", key, NULL, &asked.removed)
        request.changed(key, c"t", b"xdel")
    elif has_changed:
        request.changed(key, c"t", b"")
    close(&asked.acknowledged)
    close(&asked.removed)
    close(&asked.dropped)


cdef int xdelex(Request request) noexcept nogil:
    cdef Key key
    cdef Deletion asked
    cdef StreamId id
    cdef int arg, found = find_stream(request, &key, 1)
    if found == FAILED or not _read_deletion(request, 2, &asked):
        return 0
    if not found:
        return _reply_nothing(request, &asked)
    if not _begin(request, &asked):
        return 0
    for arg in range(asked.first, asked.first + asked.count):
        parse_id(request.argv[arg], request.sizes[arg], 0, &id)
        request.reply_integer(_delete(&key, id, &asked))
    _end(request, &key, NULL, &asked)
    return 0


cdef int xackdel(Request request) noexcept nogil:
    cdef Key key
    cdef Deletion asked
    cdef Group* group = NULL
    cdef StreamId id
    cdef int arg, state, found = find_stream(request, &key, 1)
    if found == FAILED or not _read_deletion(request, 3, &asked):
        return 0
    if found:
        group = <Group*> find_name(&stream_of(key.record).groups, request.argv[2], request.sizes[2])
    if group == NULL:
        return _reply_nothing(request, &asked)
    if not _begin(request, &asked):
        return 0
    for arg in range(asked.first, asked.first + asked.count):
        parse_id(request.argv[arg], request.sizes[arg], 0, &id)
        state = NOT_THERE
        if acknowledge(shadow_of(&stream_of(key.record).head), group, id):
            append(&asked.acknowledged, &id, sizeof(StreamId))
            # An entry that was deleted earlier also counts as DELETED.
            state = STILL_REFERRED_TO if _delete(&key, id, &asked) == STILL_REFERRED_TO else DELETED
        request.reply_integer(state)
    _end(request, &key, group, &asked)
    return 0


# Command declarations: see node.registry.spec


OF_STREAMS = {"group": "stream", "categories": ["stream"]}

compiled(
    engine_handler(xdel), b"XDEL", "Removes entries from a stream by their IDs; returns how many were removed.",
    arity=-3, since="5.0.0", flags=WRITE | FAST, keys=[key_at(1, RW | DELETE)], complexity="O(M log N), M: IDs given",
    **OF_STREAMS,
)
compiled(
    engine_handler(xdelex), b"XDELEX",
    "Removes entries from a stream, with a choice of how to handle references from consumer groups.",
    arity=-5, since="8.2.0", flags=WRITE | FAST, keys=[key_at(1, RW | DELETE)],
    complexity="O(M G log N), M: IDs given, G: groups checked", **OF_STREAMS,
)
compiled(
    engine_handler(xackdel), b"XACKDEL", "Acknowledges entries in a group and removes them from the stream.",
    arity=-6, since="8.2.0", flags=WRITE | FAST, keys=[key_at(1, RW | UPDATE | DELETE)],
    complexity="O(M G log N), M: IDs given, G: groups checked", **OF_STREAMS,
)
