# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Helpers shared by the stream commands: key lookup, ID parsing, replies, and propagation of group changes.

Reading through a group, claiming and acknowledging change the group but no entry. They cause no keyspace
notification and need not affect clients that watch or wait for the key, so their event name is empty.
"""

from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.string cimport strlen

from node.engine.files.listpacks cimport Text
from node.engine.core.buffer cimport append, close
from node.engine.core.numbers cimport write_integer
from node.engine.core.records cimport VALUE
from node.engine.request cimport of_type
from node.engine.rewriting cimport PROPAGATED_COPIES
from node.engine.core.shadows cimport shadow_of
from node.engine.streams.elements cimport read_text
from node.engine.streams.groups cimport acknowledge
from node.engine.streams.ids cimport ID_TEXT_BYTES, LAST_ID, parse_id, write_id
from node.engine.streams.value cimport SAME_FIELDS, Stream, is_stream, new_stream, next_entry, stream_of

cdef const char* INVALID_ID = b"ERR Invalid stream ID specified as stream command argument"

cdef enum:
    DELIVERY_BYTES = 256  # twice what a pending entry takes, since the reply needs room as well
    CLAIM_BYTES = 192  # an XCLAIM without its three names


# Keys


cdef int read_stream(Request request, Key* key, int arg) noexcept nogil:
    """Looks up the key in argument `arg` for reading: FOUND, MISSING, or FAILED if it is not a stream."""
    request.read(key, arg)
    return of_type(request, key, is_stream)


cdef int find_stream(Request request, Key* key, int arg) noexcept nogil:
    """Like `read_stream`, but for writing: counts neither a hit nor a miss."""
    request.find(key, arg)
    return of_type(request, key, is_stream)


cdef void create_stream(Request request, Key* key) noexcept nogil:
    """Stores an empty stream at a missing key."""
    cdef Stream* stream = new_stream()
    request.put(key, VALUE, &stream, 8)


# Parsing IDs: each function refuses the request and returns False if the ID is invalid


cdef bint _parse(Request request, int arg, size_t start, uint64_t missing_seq, StreamId* id) noexcept nogil:
    if parse_id(request.argv[arg] + start, request.sizes[arg] - start, missing_seq, id):
        return True
    request.reply_error(INVALID_ID)
    return False


cdef bint exact_id(Request request, int arg, StreamId* id) noexcept nogil:
    """Parses an ID. A missing sequence is 0."""
    return _parse(request, arg, 0, 0, id)


cdef bint _loose_id(Request request, int arg, uint64_t missing_seq, StreamId* id) noexcept nogil:
    cdef char first = request.argv[arg][0]
    if request.sizes[arg] == 1 and (first == c"-" or first == c"+"):
        id[0] = 0 if first == c"-" else LAST_ID
        return True
    return _parse(request, arg, 0, missing_seq, id)


cdef bint loose_id(Request request, int arg, StreamId* id) noexcept nogil:
    """Like `exact_id`, but also accepts `-` and `+` for the lowest and the highest ID."""
    return _loose_id(request, arg, 0, id)


cdef inline bint _is_open(Request request, int arg) noexcept nogil:
    """Whether an interval bound is exclusive."""
    return request.sizes[arg] > 1 and request.argv[arg][0] == c"("


cdef bint low_id(Request request, int arg, StreamId* id) noexcept nogil:
    """Parses the start of an interval; `(id` is exclusive."""
    if not _is_open(request, arg):
        return _loose_id(request, arg, 0, id)
    if not _parse(request, arg, 1, 0, id):
        return False
    if id[0] == LAST_ID:
        request.reply_error(b"ERR invalid start ID for the interval")
        return False
    id[0] += 1
    return True


cdef bint high_id(Request request, int arg, StreamId* id) noexcept nogil:
    """Parses the end of an interval. A missing sequence is the highest possible."""
    if not _is_open(request, arg):
        return _loose_id(request, arg, ~<uint64_t> 0, id)
    if not _parse(request, arg, 1, ~<uint64_t> 0, id):
        return False
    if not id[0]:
        request.reply_error(b"ERR invalid end ID for the interval")
        return False
    id[0] -= 1
    return True


# Replies


cdef void reply_id(Request request, StreamId id) noexcept nogil:
    cdef char[ID_TEXT_BYTES] text
    request.reply_bulk(text, write_id(text, id))


cdef void reply_owner(Request request, const Delivery* delivery) noexcept nogil:
    """Replies with the name of a pending entry's consumer; empty if it has no owner."""
    if delivery.consumer == NULL:
        request.reply_bulk(b"", 0)
    else:
        request.reply_bulk(delivery.consumer.name.text, delivery.consumer.name.size)


cdef inline const char* _reply_element(Request request, const char* at) noexcept nogil:
    cdef Text text
    at = read_text(at, &text)
    request.reply_bulk(text.start, text.size)
    return at


cdef const char* reply_entry(Request request, const Cursor* cursor, const Entry* entry) noexcept nogil:
    """Replies with an entry of the cursor's node: its ID, fields and values. Returns the end of its items."""
    cdef const char* field = cursor.fields
    cdef const char* item = entry.items
    cdef int64_t _
    request.reply(b"*2\r\n", 4)
    reply_id(request, entry.id)
    request.reply_length(c"*", 2 * entry.pairs)
    for _ in range(entry.pairs):
        if entry.flags & SAME_FIELDS:
            field = _reply_element(request, field)
        else:
            item = _reply_element(request, item)
        item = _reply_element(request, item)
    return item


cdef inline size_t _head_bytes(size_t length) noexcept nogil:
    """The size of a bulk string's or an array's header."""
    cdef size_t size = 4
    while length > 9:
        size, length = size + 1, length // 10
    return size


cdef inline size_t _bulk_bytes(size_t size) noexcept nogil:
    return _head_bytes(size) + size + 2


cdef size_t measure_entries(Cursor* cursor, int64_t most, size_t extra_bytes) noexcept nogil:
    """What `reply_entry` would write for the cursor's next `most` entries, plus `extra_bytes` for each."""
    cdef char[ID_TEXT_BYTES] id
    cdef size_t size = 0
    cdef const char* field
    cdef Entry entry
    cdef Text name, value
    cdef int64_t _
    while most and next_entry(cursor, &entry):
        field, cursor.at, cursor.left = cursor.fields, entry.items, 1
        for _ in range(entry.pairs):
            if entry.flags & SAME_FIELDS:
                field = read_text(field, &name)
            else:
                cursor.at = read_text(cursor.at, &name)
            cursor.at = read_text(cursor.at, &value)
            size += _bulk_bytes(name.size) + _bulk_bytes(value.size)
        size += _head_bytes(2) + _bulk_bytes(write_id(id, entry.id)) + _head_bytes(2 * entry.pairs) + extra_bytes
        most -= 1
    return size


cdef int64_t reply_entries(Request request, Cursor* cursor, StreamId high, int64_t most) noexcept nogil:
    """Replies with an array of at most `most` entries from the cursor up to `high`; returns how many."""
    cdef size_t position = request.out_bytes
    cdef int64_t replied = 0
    cdef Entry entry
    while replied < most and next_entry(cursor, &entry) and entry.id <= high:
        cursor.at, cursor.left = reply_entry(request, cursor, &entry), 1
        replied += 1
    request.put_head(position, c"*", replied)
    return replied


# Propagation


cdef void rewrite_text(Request request, const char* text) noexcept nogil:
    request.rewrite_arg(text, strlen(text))


cdef void rewrite_integer(Request request, int64_t number) noexcept nogil:
    cdef char[20] text
    request.rewrite_arg(text, write_integer(text, number))


cdef void rewrite_id(Request request, StreamId id) noexcept nogil:
    cdef char[ID_TEXT_BYTES] text
    request.rewrite_arg(text, write_id(text, id))


cdef void _rewrite_names(Request request, const Key* key, const Group* group) noexcept nogil:
    request.rewrite_arg(key.name, key.size)
    request.rewrite_arg(group.name.text, group.name.size)


cdef size_t delivery_bytes(Request request, const Key* key, int group) noexcept nogil:
    """The memory that a delivery or claim needs. `group` is the argument with its name, which the consumer's follows."""
    if not request.is_followed:
        return DELIVERY_BYTES
    return DELIVERY_BYTES + PROPAGATED_COPIES * (CLAIM_BYTES + key.size + request.sizes[group] + request.sizes[group + 1])


cdef void rewrite_claim(Request request, const Key* key, const Group* group, const Delivery* delivery) noexcept nogil:
    """Propagates a delivery as XCLAIM."""
    if not request.is_followed:
        request.rewrite(0)
        return
    request.rewrite(14)
    rewrite_text(request, b"XCLAIM")
    _rewrite_names(request, key, group)
    request.rewrite_arg(delivery.consumer.name.text, delivery.consumer.name.size)
    rewrite_text(request, b"0")
    rewrite_id(request, delivery.id)
    rewrite_text(request, b"TIME")
    rewrite_integer(request, delivery.time_ms)
    rewrite_text(request, b"RETRYCOUNT")
    rewrite_integer(request, delivery.count)
    rewrite_text(request, b"FORCE")
    rewrite_text(request, b"JUSTID")
    rewrite_text(request, b"LASTID")
    rewrite_id(request, group.last_id)


cdef void rewrite_acknowledged(Request request, const Key* key, const Group* group, StreamId id) noexcept nogil:
    """Propagates an XACK for an entry that is no longer pending."""
    request.rewrite(4)
    rewrite_text(request, b"XACK")
    _rewrite_names(request, key, group)
    rewrite_id(request, id)


cdef void rewrite_position(Request request, const Key* key, const Group* group) noexcept nogil:
    """Propagates the group's position as XGROUP SETID."""
    request.rewrite(7)
    rewrite_text(request, b"XGROUP")
    rewrite_text(request, b"SETID")
    _rewrite_names(request, key, group)
    rewrite_id(request, group.last_id)
    rewrite_text(request, b"ENTRIESREAD")
    rewrite_integer(request, group.entries_read)


cdef void rewrite_consumer(Request request, const Key* key, const Group* group, int consumer) noexcept nogil:
    """Propagates XGROUP CREATECONSUMER for the name in argument `consumer`."""
    request.rewrite(5)
    rewrite_text(request, b"XGROUP")
    rewrite_text(request, b"CREATECONSUMER")
    _rewrite_names(request, key, group)
    request.rewrite_arg(request.argv[consumer], request.sizes[consumer])


cdef void rewrite_ids(Request request, const char* name, const Key* key, const Group* group, const Buffer* ids) noexcept nogil:
    """Propagates the command `name` with the key, the group (unless it is NULL) and the IDs."""
    cdef const StreamId* first = <const StreamId*> ids.start
    cdef size_t nth, count = ids.size // sizeof(StreamId)
    request.rewrite(<int> count + (2 if group == NULL else 3))
    rewrite_text(request, name)
    request.rewrite_arg(key.name, key.size)
    if group != NULL:
        request.rewrite_arg(group.name.text, group.name.size)
    for nth in range(count):
        rewrite_id(request, first[nth])


# Groups


cdef bint drop_references(Request request, const Key* key, const Buffer* ids) noexcept nogil:
    """Acknowledges these IDs in all groups, propagating an XACK per group; True if any was pending."""
    cdef const Stream* stream = stream_of(key.record)
    cdef Group* group
    cdef Buffer dropped
    cdef StreamId id
    cdef size_t nth
    cdef uint32_t at
    cdef bint had_any = False
    dropped.start, dropped.size, dropped.capacity = NULL, 0, 0
    for at in range(stream.groups.count):
        group = <Group*> stream.groups.items[at]
        dropped.size = 0
        for nth in range(ids.size // sizeof(StreamId) if group.pending.count else 0):
            id = (<const StreamId*> ids.start)[nth]
            if acknowledge(shadow_of(&stream.head), group, id):
                append(&dropped, &id, sizeof(StreamId))
        if dropped.size:
            had_any = True
            rewrite_ids(request, b"XACK", key, group, &dropped)
    close(&dropped)
    return had_any
