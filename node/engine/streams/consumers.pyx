# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""XGROUP: creating, repositioning and removing consumer groups.

Source: the pages of its subcommands; t_stream.c of Redis 7.2 for the order of checks.
"""

from libc.stdint cimport int64_t

from node.engine.command cimport engine_handler
from node.engine.request cimport FOUND, FAILED, Key, Request
from node.engine.core.shadows cimport shadow_of
from node.engine.streams.common cimport create_stream, exact_id, find_stream, loose_id, rewrite_integer
from node.engine.streams.groups cimport (
    NOT_KNOWN, Group, add_consumer, add_group, remove_consumer, remove_group,
)
from node.engine.streams.ids cimport StreamId
from node.engine.streams.names cimport find_name
from node.engine.streams.value cimport stream_of

from node.registry.help import help_reply
from node.registry.keyspec import key as key_at
from node.registry.spec import DELETE, DENYOOM, INSERT, LOADING, RW, STALE, UPDATE, WRITE, Route, command, compiled, container


cdef int _reject_args(Request request) noexcept nogil:
    return request.reply_error_with_arg(
        b"ERR unknown subcommand or wrong number of arguments for '", 1, b"'. Try XGROUP HELP."
    )


cdef bint _find_stream(Request request, Key* key) noexcept nogil:
    """Looks up the stream; refuses the request and returns False if it is missing."""
    if find_stream(request, key, 2) == FOUND:
        return True
    request.reply_error(
        b"ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the "
        b"MKSTREAM option to create an empty stream automatically."
    )
    return False


cdef Group* _find_group(Request request, Key* key) noexcept nogil:
    """Looks up the group; refuses the request and returns NULL if it is missing."""
    cdef Group* group
    if not _find_stream(request, key):
        return NULL
    group = <Group*> find_name(&stream_of(key.record).groups, request.argv[3], request.sizes[3])
    if group == NULL:
        request.reply_error_with_arg(b"NOGROUP No such consumer group '", 3, b"' for key name '")
        request.append_error(2, b"'")
    return group


cdef bint _read_options(Request request, bint* creates, int64_t* entries_read) noexcept nogil:
    """Parses the options of CREATE, or of SETID if `creates` is NULL; False if the request is refused."""
    cdef int arg = 5
    entries_read[0] = NOT_KNOWN
    while arg < request.argc:
        if creates != NULL and request.arg_is(arg, b"mkstream"):
            creates[0] = True
        elif arg + 1 < request.argc and request.arg_is(arg, b"entriesread"):
            arg += 1
            if not request.integer(arg, entries_read):
                return False
            if entries_read[0] < NOT_KNOWN:
                request.reply_error(b"ERR value for ENTRIESREAD must be positive or -1")
                return False
        else:
            _reject_args(request)
            return False
        arg += 1
    return True


cdef int64_t _limited(Request request, const Key* key, int64_t entries_read) noexcept nogil:
    """A client cannot claim more entries than were added. A primary can, because reading may count past them.
    So a limited count is propagated as what it has become.
    """
    cdef int64_t added = stream_of(key.record).entries_added
    cdef int arg
    if entries_read <= added or request.from_primary:
        return entries_read
    request.rewrite(request.argc)
    for arg in range(request.argc):
        if arg > 5 and request.arg_is(arg - 1, b"entriesread"):
            rewrite_integer(request, added)
        else:
            request.rewrite_arg(request.argv[arg], request.sizes[arg])
    return added


cdef inline bint _is_last(Request request, int arg) noexcept nogil:
    return request.sizes[arg] == 1 and request.argv[arg][0] == c"$"


cdef int create(Request request) noexcept nogil:
    cdef Key key
    cdef Group* group
    cdef StreamId id = 0
    cdef int64_t entries_read
    cdef bint creates = False
    cdef int found
    if not _read_options(request, &creates, &entries_read):
        return 0
    found = find_stream(request, &key, 2)
    if found != FOUND and (found == FAILED or not creates):
        _find_stream(request, &key)
        return 0
    if request.argc > 8:
        return _reject_args(request)
    if not _is_last(request, 4):
        if not exact_id(request, 4, &id):
            return 0
    elif found:
        id = stream_of(key.record).last_id
    if not found:
        create_stream(request, &key)
    group = add_group(stream_of(key.record), request.argv[3], request.sizes[3], id, NOT_KNOWN)
    if group == NULL:
        return request.reply_error(b"BUSYGROUP Consumer Group name already exists")
    group.entries_read = _limited(request, &key, entries_read)
    request.changed(&key, c"t", b"xgroup-create")
    return request.reply(b"+OK\r\n", 5)


cdef int setid(Request request) noexcept nogil:
    cdef Key key
    cdef Group* group
    cdef StreamId id
    cdef int64_t entries_read
    if not _read_options(request, NULL, &entries_read):
        return 0
    group = _find_group(request, &key)
    if group == NULL:
        return 0
    if request.argc != 5 and request.argc != 7:
        return _reject_args(request)
    if _is_last(request, 4):
        id = stream_of(key.record).last_id
    elif not loose_id(request, 4, &id):
        return 0
    group.last_id, group.entries_read = id, _limited(request, &key, entries_read)
    request.changed(&key, c"t", b"xgroup-setid")
    return request.reply(b"+OK\r\n", 5)


cdef int destroy(Request request) noexcept nogil:
    cdef Key key
    if not _find_stream(request, &key):
        return 0
    if not remove_group(stream_of(key.record), request.argv[3], request.sizes[3]):
        return request.reply_integer(0)
    request.changed(&key, c"t", b"xgroup-destroy")
    return request.reply_integer(1)


cdef int createconsumer(Request request) noexcept nogil:
    cdef Key key
    cdef Group* group = _find_group(request, &key)
    if group == NULL:
        return 0
    if add_consumer(group, request.argv[4], request.sizes[4], request.now_ms) == NULL:
        return request.reply_integer(0)
    request.changed(&key, c"t", b"xgroup-createconsumer")
    return request.reply_integer(1)


cdef int delconsumer(Request request) noexcept nogil:
    cdef Key key
    cdef Group* group = _find_group(request, &key)
    cdef int64_t forgotten
    if group == NULL:
        return 0
    forgotten = remove_consumer(shadow_of(&stream_of(key.record).head), group, request.argv[4], request.sizes[4])
    if forgotten < 0:
        return request.reply_integer(0)
    request.changed(&key, c"t", b"xgroup-delconsumer")
    return request.reply_integer(forgotten)


# Command declarations: see node.registry.spec


OF_STREAMS = {"group": "stream", "categories": ["stream"]}

container(b"XGROUP", group="stream", since="5.0.0", summary="Commands that change consumer groups.")

compiled(
    engine_handler(create), b"XGROUP|CREATE", "Adds a consumer group to a stream.",
    arity=-5, since="5.0.0", flags=WRITE | DENYOOM, keys=[key_at(2, RW | INSERT)], complexity="O(1)", **OF_STREAMS,
)
compiled(
    engine_handler(setid), b"XGROUP|SETID", "Sets the last ID delivered to a consumer group.",
    arity=-5, since="5.0.0", flags=WRITE, keys=[key_at(2, RW | UPDATE)], complexity="O(1)", **OF_STREAMS,
)
compiled(
    engine_handler(destroy), b"XGROUP|DESTROY", "Removes a consumer group; returns whether it existed.",
    arity=4, since="5.0.0", flags=WRITE, keys=[key_at(2, RW | DELETE)], complexity="O(N), N: entries pending in the group",
    **OF_STREAMS,
)
compiled(
    engine_handler(createconsumer), b"XGROUP|CREATECONSUMER", "Creates a consumer in a group; returns whether it is new.",
    arity=5, since="6.2.0", flags=WRITE | DENYOOM, keys=[key_at(2, RW | INSERT)], complexity="O(1)", **OF_STREAMS,
)
compiled(
    engine_handler(delconsumer), b"XGROUP|DELCONSUMER",
    "Removes a consumer from a group; returns how many entries were pending for it.",
    arity=5, since="5.0.0", flags=WRITE, keys=[key_at(2, RW | DELETE)], complexity="O(M log N), M: entries pending for the consumer",
    **OF_STREAMS,
)


@command(
    b"XGROUP|HELP", arity=2, group="stream", since="5.0.0", flags=LOADING | STALE, complexity="O(1)", categories=["stream"],
    route=Route.ANYWHERE,
)
def help_(_call, _argv):
    """Returns helpful text about the subcommands."""
    return help_reply(
        "XGROUP",
        (
            "CREATE <key> <groupname> <id|$> [option]",
            "    Create a consumer group that starts reading after an ID. Options are:",
            "    * MKSTREAM",
            "      Create an empty stream when the key does not exist.",
            "    * ENTRIESREAD entries_read",
            "      How many entries the group has read (for replication).",
            "CREATECONSUMER <key> <groupname> <consumer>",
            "    Create a consumer in a group.",
            "DELCONSUMER <key> <groupname> <consumer>",
            "    Remove a consumer from a group.",
            "DESTROY <key> <groupname>",
            "    Remove a group.",
            "SETID <key> <groupname> <id|$> [ENTRIESREAD entries_read]",
            "    Set a group's last delivered ID, and how many entries it has read.",
        ),
    )
