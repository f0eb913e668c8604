# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Stream commands for idempotent producers (producers.pyx): XCFGSET and XIDMPRECORD.

Files and other servers use XIDMPRECORD to restore a producer's IDs.

Source: the pages of these commands; the running redis-server 8.8 for the order of checks.
"""

from libc.stdint cimport int64_t

from node.engine.command cimport engine_handler
from node.engine.request cimport FOUND, FAILED, Key, Request
from node.engine.core.shadows cimport shadow_of
from node.engine.streams.common cimport exact_id, find_stream
from node.engine.streams.ids cimport StreamId
from node.engine.streams.producers cimport Producers, Sent, add_sent, find_sent, forget_all, new_producers
from node.engine.streams.value cimport Cursor, Entry, Stream, find_entry, stream_of

from node.registry.keyspec import key as key_at
from node.registry.spec import DENYOOM, FAST, RW, UPDATE, WRITE, compiled

cdef enum:
    DURATION_S_MAX = 86400
    ENTRIES_MAX = 10000


cdef bint _read_setting(
    Request request, int arg, int64_t most, const char* twice, const char* beyond, int64_t* setting
) noexcept nogil:
    """Parses one setting; False if the request is refused. `setting` is 0 until it has been given."""
    if setting[0]:
        request.reply_error(twice)
    elif request.integer(arg, setting) and not 1 <= setting[0] <= most:
        request.reply_error(beyond)
    return not request.error.size


cdef bint _read_settings(Request request, int64_t* duration_s, int64_t* most) noexcept nogil:
    cdef int arg
    duration_s[0] = most[0] = 0
    for arg in range(2, request.argc, 2):
        if arg + 1 < request.argc and request.arg_is(arg, b"idmp-duration"):
            if not _read_setting(
                request, arg + 1, DURATION_S_MAX, b"ERR IDMP-DURATION specified multiple times",
                b"ERR IDMP-DURATION must be between 1 and 86400 seconds", duration_s
            ):
                return False
        elif arg + 1 < request.argc and request.arg_is(arg, b"idmp-maxsize"):
            if not _read_setting(
                request, arg + 1, ENTRIES_MAX, b"ERR IDMP-MAXSIZE specified multiple times",
                b"ERR IDMP-MAXSIZE must be between 1 and 10000 entries", most
            ):
                return False
        else:
            request.reply_syntax_error()
            return False
    if not duration_s[0] and not most[0]:
        request.reply_error(b"ERR At least one parameter must be specified")
    return not request.error.size


cdef Producers* _producers_of(Request request, const Key* key, bint* is_new) noexcept nogil:
    """The stream's `Producers`, created on first use."""
    cdef Stream* stream = stream_of(key.record)
    is_new[0] = stream.producers == NULL
    if is_new[0]:
        stream.producers = new_producers(request.db.small.idmp_duration_s, request.db.small.idmp_entries)
    return stream.producers


cdef int xcfgset(Request request) noexcept nogil:
    """Changing the settings clears the IDs that were recorded under the old ones."""
    cdef Key key
    cdef Producers* producers
    cdef int64_t duration_s, most
    cdef bint is_new
    cdef int found = find_stream(request, &key, 1)
    if found != FOUND:
        return 0 if found == FAILED else request.reply_error(b"ERR no such key")
    if not _read_settings(request, &duration_s, &most):
        return 0
    producers = _producers_of(request, &key, &is_new)
    if not duration_s:
        duration_s = producers.duration_s
    if not most:
        most = producers.most
    if is_new or duration_s != producers.duration_s or most != producers.most:
        producers.duration_s, producers.most = duration_s, most
        forget_all(shadow_of(&stream_of(key.record).head), producers)
        request.changed(&key, c"t", b"")
    return request.reply(b"+OK\r\n", 5)


cdef int xidmprecord(Request request) noexcept nogil:
    cdef Key key
    cdef Producers* producers
    cdef const Sent* sent
    cdef Cursor cursor
    cdef Entry entry
    cdef StreamId id
    cdef bint _
    cdef int found
    if not exact_id(request, 4, &id):
        return 0
    if not request.sizes[2]:
        return request.reply_error(b"ERR producer ID must be non-empty")
    if not request.sizes[3]:
        return request.reply_error(b"ERR idempotent ID must be non-empty")
    found = find_stream(request, &key, 1)
    if found != FOUND:
        return 0 if found == FAILED else request.reply_error(b"ERR no such key")
    if not find_entry(&cursor, stream_of(key.record), id, &entry):
        return request.reply_error(b"ERR No such message in stream")
    producers = _producers_of(request, &key, &_)
    # Ignore the ID's age: the sender decides whether it is still valid.
    sent = find_sent(producers, request.argv[2], request.sizes[2], request.argv[3], request.sizes[3], 0)
    if sent != NULL and sent.id != id:
        return request.reply_error(b"ERR IID already exists for this producer with a different stream ID")
    if sent == NULL:
        add_sent(
            shadow_of(&stream_of(key.record).head), producers, request.argv[2], request.sizes[2], request.argv[3],
            request.sizes[3], id,
        )
        request.changed(&key, c"t", b"")
    return request.reply(b"+OK\r\n", 5)


# Command declarations: see node.registry.spec


OF_STREAMS = {"group": "stream", "categories": ["stream"]}

compiled(
    engine_handler(xcfgset), b"XCFGSET", "Sets how many idempotency IDs a stream keeps per producer, and for how long.",
    arity=-2, since="8.6.0", flags=WRITE | FAST, keys=[key_at(1, RW | UPDATE)], complexity="O(N), N: IDs kept so far",
    **OF_STREAMS,
)
compiled(
    engine_handler(xidmprecord), b"XIDMPRECORD", "Records a producer's idempotency ID for an entry; used for persistence and copying.",
    arity=5, since="8.6.2", flags=WRITE | DENYOOM | FAST, keys=[key_at(1, RW | UPDATE)], complexity="O(log N)", **OF_STREAMS,
)
