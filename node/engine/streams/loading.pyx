# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Loads streams from RDB files and DUMP payloads, in steps of less than a millisecond.

The nodes come first, each as a 16-byte base ID and its listpack, as in memory. The stream's length, IDs and
counters follow, then the groups. Each group has its pending entries and its consumers, and each consumer the
IDs of its pending entries. Later versions added:

    2 (Redis 7.0)   the counters from which lag is computed
    3 (7.2)         when a consumer was last active
    4 (8.6)         producers' idempotent IDs, for XADD's IDMP
    5 (8.8)         which pending entries were released with XNACK

saving.pyx writes version 2 unless the stream needs a later one. Released entries have no owner, as in Redis
8.8, which shows an empty consumer name for them.

Data that violates a stream's invariants is refused. Counts are recomputed from the entries where possible:
Redis trusts the stored counts, and some files from real servers have wrong ones.

Source: rdb.c of Redis 7.2; t_stream.c, the comments in streamAppendItem; payloads that redis-server 8.8 dumped.
"""

from libc.stdint cimport INT64_MAX, int64_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset

from node.engine.files.listpacks cimport HEADER_BYTES, Text, is_listpack, next_entry
from node.engine.core.buffer cimport Buffer, append, close
from node.engine.files.reading cimport (
    Input, big_endian, has, read_length, read_string, reply_error, skip_bytes, skip_lengths, skip_strings,
)
from node.engine.core.limits cimport Limits
from node.engine.core.memory cimport allocate, allocate_movable, free
from node.engine.streams.ages cimport keep_ages
from node.engine.streams.elements cimport read_number
from node.engine.streams.groups cimport (
    NEVER_MS, NOT_KNOWN, Consumer, Delivery, Group, add_consumer, add_group, entries_up_to, hand_over,
)
from node.engine.streams.ids cimport StreamId, make_id, ms_of, seq_of
from node.engine.streams.order cimport Order, Position, add_to, entry_at, look_up, move_on, seek, take_from, to_first
from node.engine.streams.producers cimport add_sent, new_producers
from node.engine.streams.value cimport REMOVED, SAME_FIELDS, Node, Stream, find_first, last_entry_id, new_stream, set_counts
from node.engine.core.records cimport VALUE
from node.engine.core.values cimport Loaded, Type, Value, register_code, release

cdef enum:
    STEP_BYTES = 64 * 1024
    STEP_PARTS = 2048
    ID_BYTES = 16
    ELEMENTS_UNKNOWN = 0xFFFF

    # Phases: what is read next
    NODES = 0
    GROUPS = 1
    DELIVERIES = 2
    CONSUMERS = 3
    OWNED = 4  # IDs that are pending for a consumer
    GIVEN_BACK = 5
    PRODUCERS = 6
    SENT = 7  # by a producer
    DONE = 8

    LISTED = -2  # in a delivery's `time_ms`: it was listed among the released entries

    # As in node.config.table. A Redis stream has these settings even if it never had a producer.
    DURATION_S_USUAL = 100
    DURATION_S_MAX = 86400
    SENT_USUAL = 100
    SENT_MAX = 10000


cdef bint _read_count(Input* data, int64_t* count) noexcept nogil:
    cdef uint64_t length
    if not read_length(data, &length):
        return False
    count[0] = <int64_t> length
    return True if count[0] >= 0 else reply_error(data, b"a count out of range")


cdef bint _read_id(Input* data, StreamId* id) noexcept nogil:
    cdef uint64_t ms, seq
    if not read_length(data, &ms) or not read_length(data, &seq):
        return False
    id[0] = make_id(ms, seq)
    return True


cdef bint _take_id(Input* data, StreamId* id) noexcept nogil:
    """Reads an ID stored as 16 raw bytes."""
    if not has(data, ID_BYTES):
        return False
    id[0] = make_id(big_endian(data.at, 8), big_endian(data.at + 8, 8))
    data.at += ID_BYTES
    return True


cdef bint _take_time(Input* data, int64_t* time_ms) noexcept nogil:
    """Unix milliseconds, NEVER_MS for never."""
    if not has(data, 8):
        return False
    memcpy(time_ms, data.at, 8)
    data.at += 8
    return True if time_ms[0] >= NEVER_MS else reply_error(data, b"a timestamp out of range")


# Nodes


cdef inline const char* _check_number(const char* at, const char* end, int64_t* number, int64_t* elements) noexcept nogil:
    """Reads an integer of a listpack; NULL when there is none."""
    cdef const char* behind
    cdef Text text
    if at >= end or 0x80 <= <unsigned char> at[0] < 0xC0 or 0xE0 <= <unsigned char> at[0] <= 0xF0:
        return NULL
    if <unsigned char> at[0] < 0x80:
        behind = at + 2 if end - at >= 2 and at[1] == 1 else NULL
    else:
        behind = next_entry(at, end, &text)
    if behind != NULL:
        read_number(at, number)
        elements[0] += 1
    return behind


cdef const char* _check_texts(const char* at, const char* end, int64_t count, int64_t* elements) noexcept nogil:
    """Skips `count` elements; NULL if there are fewer."""
    cdef Text text
    elements[0] += count
    while count > 0 and at != NULL:
        at = next_entry(at, end, &text) if at < end else NULL
        count -= 1
    return at


cdef bint _validate_node(Node* node, StreamId* last) noexcept nogil:
    """Whether the node's listpack is valid and its entries are sorted by ID.

    Also sets the node's counts and `first` offset, and stores its last ID in `last`.
    """
    cdef const char* end = node.pack + node.size - 1
    cdef const char* at = node.pack + HEADER_BYTES
    cdef const char* start
    cdef int64_t elements = 0, live, removed, width, number, ms, seq, pairs, size, before
    cdef StreamId id
    cdef bint has_last = False
    if not is_listpack(node.pack, node.size):
        return False
    at = _check_number(at, end, &live, &elements)
    if at != NULL:
        at = _check_number(at, end, &removed, &elements)
    if at != NULL:
        at = _check_number(at, end, &width, &elements)
    if at == NULL or width < 0:
        return False
    at = _check_texts(at, end, width, &elements)
    if at != NULL:
        at = _check_number(at, end, &number, &elements)
    if at == NULL or number:
        return False
    live = removed = 0
    node.first = 0
    while at < end:
        start, before = at, elements
        if <unsigned char> at[0] >= 0x80:
            return False
        at = _check_number(at, end, &number, &elements)
        if at != NULL:
            at = _check_number(at, end, &ms, &elements)
        if at != NULL:
            at = _check_number(at, end, &seq, &elements)
        pairs = width
        if at != NULL and not number & SAME_FIELDS:
            at = _check_number(at, end, &pairs, &elements)
            if pairs < 0 or pairs > INT64_MAX // 2:
                return False
        if at != NULL:
            at = _check_texts(at, end, pairs if number & SAME_FIELDS else 2 * pairs, &elements)
        if at != NULL:
            at = _check_number(at, end, &size, &elements)
        if at == NULL or size != elements - before - 1:
            return False
        id = make_id(ms_of(node.base) + ms, seq_of(node.base) + seq)
        if id < node.base or (has_last and id <= last[0]):
            return False
        last[0], has_last = id, True
        if number & REMOVED:
            removed += 1
        else:
            if not live:
                node.first = <uint32_t> (start - node.pack)
            live += 1
    size = <unsigned char> node.pack[4] | <int64_t> <unsigned char> node.pack[5] << 8
    if at != end or (size != elements and size != ELEMENTS_UNKNOWN):
        return False
    node.live = <uint32_t> live
    if live:
        set_counts(node, live, removed)
    return True


cdef int version_of(int code) noexcept nogil:
    return 1 if code == STREAM_1 else 2 if code == STREAM_2 else 3 if code == STREAM_3 else 4 if code == STREAM_4 else 5


cdef bint _skip_group(Input* data, int version) noexcept nogil:
    cdef uint64_t count, owned
    if not skip_strings(data, 1) or not skip_lengths(data, 2 if version == 1 else 3) or not read_length(data, &count):
        return False
    while count:  # deliveries
        if not skip_bytes(data, ID_BYTES + 8, 1) or not skip_lengths(data, 1):
            return False
        count -= 1
    if not read_length(data, &count):
        return False
    while count:  # consumers
        if not skip_strings(data, 1) or not skip_bytes(data, 16 if version >= 3 else 8, 1):
            return False
        if not read_length(data, &owned) or not skip_bytes(data, owned, ID_BYTES):
            return False
        count -= 1
    return version < 5 or (read_length(data, &owned) and skip_bytes(data, owned, ID_BYTES))


cdef bint _skip_producers(Input* data) noexcept nogil:
    cdef uint64_t producers, sent
    if not skip_lengths(data, 2) or not read_length(data, &producers):
        return False
    while producers:
        if not skip_strings(data, 1) or not read_length(data, &sent):
            return False
        while sent:
            if not skip_strings(data, 1) or not skip_lengths(data, 2):
                return False
            sent -= 1
        producers -= 1
    return skip_lengths(data, 2)


cdef bint _is_complete(int version, Input* data, uint64_t nodes, bint in_steps) noexcept nogil:
    """Whether so many nodes and all that follows them have arrived, or `in_steps` enough nodes for a step.

    This check is cheap. Without it, a long stream that arrives in many pieces would be parsed from its start
    for each piece.
    """
    cdef Input ahead = data[0]
    cdef uint64_t groups
    while nodes and skip_strings(&ahead, 2):
        nodes -= 1
        if in_steps and ahead.at - data.at >= STEP_BYTES:
            return True
    if not nodes and skip_lengths(&ahead, 3 if version == 1 else 8) and read_length(&ahead, &groups):
        while groups and _skip_group(&ahead, version):
            groups -= 1
        if not groups and version >= 4:
            _skip_producers(&ahead)
    data.missing = ahead.missing
    return not data.missing


cdef struct Reader:  # a stream that is being read
    Value head  # has its own type, so that releasing an abandoned reader frees everything
    Stream* stream
    Input input
    Buffer unpacked
    Buffer given_back  # IDs of the group's released entries
    Buffer name  # of the producer
    int version
    int phase
    uint64_t groups, consumers, producers, left  # still to be read; `left`: items of the current phase
    Group* group
    Consumer* consumer


cdef Type reader_type


cdef bint _free_reader(void* value, size_t* _at) noexcept nogil:
    cdef Reader* reader = <Reader*> value
    close(&reader.unpacked)
    close(&reader.given_back)
    close(&reader.name)
    if reader.stream != NULL:
        release(&reader.stream.head)
    free(reader)
    return False


reader_type.free = _free_reader


cdef Reader* _new_reader(int version) noexcept nogil:
    cdef Reader* reader = <Reader*> allocate(sizeof(Reader))
    memset(reader, 0, sizeof(Reader))
    reader.head.type, reader.head.owners = &reader_type, 1
    reader.version, reader.phase, reader.stream = version, NODES, new_stream()
    return reader


cdef bint _load(Input* data, int code, const Limits* limits, Loaded* value) noexcept nogil:
    cdef Reader* reader = <Reader*> value.draft
    if reader == NULL:
        reader = _new_reader(version_of(code))
        value.draft, value.left = &reader.head, 1
        if not read_length(data, &reader.left):
            return False
    if reader.phase == NODES and not _is_complete(reader.version, data, reader.left, value.in_steps):
        return False
    reader.input = data[0]
    while _read(reader) and not value.in_steps:
        pass
    data[0] = reader.input
    if data.missing or data.wrong != NULL:
        return False
    if reader.phase == DONE:
        value.kind, value.left, value.draft = VALUE, 0, NULL
        append(&value.bytes, &reader.stream, sizeof(reader.stream))
        reader.stream = NULL
        release(&reader.head)
    return True


cdef bint _read(Reader* reader) noexcept nogil:
    """Reads one step; returns whether there is more to read."""
    cdef const unsigned char* start = reader.input.at
    cdef int parts = 0
    while reader.phase != DONE and parts < STEP_PARTS and reader.input.at < start + STEP_BYTES:
        if not (_read_one(reader) if reader.left else _end_phase(reader)):
            return False
        parts += 1
    return reader.phase != DONE


cdef bint _read_one(Reader* reader) noexcept nogil:
    """Reads the next item of the current phase."""
    reader.left -= 1
    if reader.phase == NODES:
        return _read_node(reader)
    if reader.phase == GROUPS:
        return _read_group(reader)
    if reader.phase == DELIVERIES:
        return _read_delivery(reader)
    if reader.phase == CONSUMERS:
        return _read_consumer(reader)
    if reader.phase == OWNED:
        return _read_owned(reader)
    if reader.phase == GIVEN_BACK:
        return _read_given_back(reader)
    return _read_producer(reader) if reader.phase == PRODUCERS else _read_sent(reader)


cdef bint _end_phase(Reader* reader) noexcept nogil:
    """Reads what follows the phase's last item, and moves on to the next phase."""
    if reader.phase == NODES:
        reader.phase = GROUPS
        return _read_counts(reader)
    if reader.phase == DELIVERIES:
        reader.phase = CONSUMERS
        return read_length(&reader.input, &reader.left)
    if reader.phase == OWNED:
        reader.phase, reader.left = CONSUMERS, reader.consumers
        return True
    if reader.phase == CONSUMERS and reader.version >= 5:
        reader.phase = GIVEN_BACK
        return read_length(&reader.input, &reader.left)
    if reader.phase == SENT:
        reader.phase, reader.left = PRODUCERS, reader.producers
        return True
    if reader.phase == PRODUCERS:
        reader.phase = DONE
        return _end_producers(reader)
    if reader.phase != GROUPS:
        _end_group(reader)
        reader.phase, reader.left = GROUPS, reader.groups
        return True
    reader.phase = PRODUCERS if reader.version >= 4 else DONE
    return reader.version < 4 or _read_settings(reader)


cdef bint _read_node(Reader* reader) noexcept nogil:
    """Reads a node and adds it to the stream, unless all its entries are removed."""
    cdef Stream* stream = reader.stream
    cdef Text text
    cdef Node node
    cdef StreamId last = 0
    cdef Node* added
    if not read_string(&reader.input, &reader.unpacked, &text):
        return False
    if text.size != ID_BYTES:
        return reply_error(&reader.input, b"a stream node with an invalid ID")
    node.base = make_id(
        big_endian(<const unsigned char*> text.start, 8), big_endian(<const unsigned char*> text.start + 8, 8)
    )
    if stream.nodes.count and node.base <= stream.last_id:
        return reply_error(&reader.input, b"a stream node out of order")
    if not read_string(&reader.input, &reader.unpacked, &text):
        return False
    if not HEADER_BYTES < text.size <= 0xFFFFFFFFu:
        return reply_error(&reader.input, b"a corrupt stream node")
    node.pack, node.size, node.capacity = <char*> allocate_movable(text.size), <uint32_t> text.size, <uint32_t> text.size
    memcpy(node.pack, text.start, text.size)
    if not _validate_node(&node, &last):
        free(node.pack)
        return reply_error(&reader.input, b"a corrupt stream node")
    if not node.live:
        free(node.pack)
        return True
    added = <Node*> add_to(&stream.nodes, node.base)
    added[0] = node
    stream.last_id = last
    stream.length += node.live
    return True


cdef bint _read_counts(Reader* reader) noexcept nogil:
    cdef Stream* stream = reader.stream
    cdef uint64_t length
    cdef StreamId id
    if not read_length(&reader.input, &length):
        return False
    if length and not stream.nodes.count:
        return reply_error(&reader.input, b"a stream with a non-zero length but no entries")
    if not _read_id(&reader.input, &id):
        return False
    stream.last_id = max(id, last_entry_id(stream))
    find_first(stream)
    stream.entries_added = stream.length
    if reader.version > 1 and not (
        _read_id(&reader.input, &id)  # the first entry's ID, which is already known
        and _read_id(&reader.input, &stream.max_deleted_id)
        and _read_count(&reader.input, &stream.entries_added)
    ):
        return False
    return read_length(&reader.input, &reader.left)


cdef bint _read_group(Reader* reader) noexcept nogil:
    cdef Text text
    cdef StreamId last_id
    cdef uint64_t entries_read
    if not read_string(&reader.input, &reader.unpacked, &text) or not _read_id(&reader.input, &last_id):
        return False
    if reader.version == 1:
        entries_read = <uint64_t> entries_up_to(reader.stream, last_id)
    elif not read_length(&reader.input, &entries_read):
        return False
    if <int64_t> entries_read < NOT_KNOWN:
        return reply_error(&reader.input, b"a count out of range")
    reader.group = add_group(reader.stream, text.start, text.size, last_id, <int64_t> entries_read)
    if reader.group == NULL:
        return reply_error(&reader.input, b"a duplicate consumer group")
    reader.phase, reader.groups = DELIVERIES, reader.left
    return read_length(&reader.input, &reader.left)


cdef bint _read_delivery(Reader* reader) noexcept nogil:
    cdef StreamId id
    cdef int64_t time_ms, count
    cdef Delivery* delivery
    if not _take_id(&reader.input, &id) or not _take_time(&reader.input, &time_ms) or not _read_count(&reader.input, &count):
        return False
    if look_up(&reader.group.pending, id) != NULL:
        return reply_error(&reader.input, b"a duplicate pending entry")
    delivery = <Delivery*> add_to(&reader.group.pending, id)
    delivery.consumer, delivery.time_ms, delivery.count = NULL, time_ms, count
    return True


cdef bint _read_consumer(Reader* reader) noexcept nogil:
    cdef Text text
    cdef int64_t seen_ms, active_ms
    if not read_string(&reader.input, &reader.unpacked, &text) or not _take_time(&reader.input, &seen_ms):
        return False
    active_ms = seen_ms
    if reader.version >= 3 and not _take_time(&reader.input, &active_ms):
        return False
    reader.consumer = add_consumer(reader.group, text.start, text.size, seen_ms)
    if reader.consumer == NULL:
        return reply_error(&reader.input, b"a duplicate consumer")
    reader.consumer.active_ms = active_ms
    reader.phase, reader.consumers = OWNED, reader.left
    return read_length(&reader.input, &reader.left)


cdef bint _read_owned(Reader* reader) noexcept nogil:
    """Reads the ID of one of the consumer's pending entries."""
    cdef StreamId id
    cdef Delivery* delivery
    if not _take_id(&reader.input, &id):
        return False
    delivery = <Delivery*> look_up(&reader.group.pending, id)
    if delivery == NULL or delivery.consumer != NULL:
        return reply_error(&reader.input, b"a consumer's pending entry that is duplicated or missing from its group")
    delivery.consumer = reader.consumer
    add_to(&reader.consumer.pending, id)
    return True


cdef bint _read_given_back(Reader* reader) noexcept nogil:
    """Reads the ID of a released entry."""
    cdef StreamId id
    cdef Delivery* delivery
    if not _take_id(&reader.input, &id):
        return False
    delivery = <Delivery*> look_up(&reader.group.pending, id)
    if delivery == NULL or delivery.consumer != NULL or delivery.time_ms == LISTED:
        return reply_error(&reader.input, b"a released (XNACK) entry that is not pending, has a consumer or is duplicated")
    delivery.time_ms = LISTED
    append(&reader.given_back, &id, sizeof(StreamId))
    return True


cdef void _end_group(Reader* reader) noexcept nogil:
    """Drops pending entries that have no owner and were not released. No server creates such entries."""
    cdef Order* pending = &reader.group.pending
    cdef uint64_t known = reader.given_back.size // sizeof(StreamId)
    cdef uint32_t at
    cdef size_t nth
    cdef const Delivery* delivery
    cdef StreamId id
    cdef Position position
    for at in range(reader.group.consumers.count):
        known += (<const Consumer*> reader.group.consumers.items[at]).pending.count
    to_first(&position)
    while known < pending.count:
        delivery = <const Delivery*> entry_at(pending, &position)
        if delivery.consumer == NULL and delivery.time_ms != LISTED:
            id = delivery.id
            take_from(pending, id)
            seek(pending, id, &position)
        else:
            move_on(pending, &position)
    if reader.given_back.size:
        keep_ages(NULL, reader.group)
    for nth in range(reader.given_back.size // sizeof(StreamId)):
        id = (<const StreamId*> reader.given_back.start)[nth]
        hand_over(NULL, reader.group, <Delivery*> look_up(pending, id), NULL, 0)
    reader.given_back.size = 0


# Producers


cdef bint _read_settings(Reader* reader) noexcept nogil:
    """Reads how many seconds IDs are kept, how many per producer, and how many producers follow."""
    cdef uint64_t duration_s, most
    if not (
        read_length(&reader.input, &duration_s) and read_length(&reader.input, &most)
        and read_length(&reader.input, &reader.left)
    ):
        return False
    if not 1 <= duration_s <= DURATION_S_MAX or not 1 <= most <= SENT_MAX:
        return reply_error(&reader.input, b"invalid settings for idempotent producers")
    if duration_s != DURATION_S_USUAL or most != SENT_USUAL or reader.left:
        reader.stream.producers = new_producers(duration_s, most)
    return True


cdef bint _read_producer(Reader* reader) noexcept nogil:
    cdef Text text
    if not read_string(&reader.input, &reader.unpacked, &text):
        return False
    reader.name.size = 0
    append(&reader.name, text.start, text.size)
    reader.phase, reader.producers = SENT, reader.left
    return read_length(&reader.input, &reader.left)


cdef bint _read_sent(Reader* reader) noexcept nogil:
    cdef Text text
    cdef StreamId id
    if not read_string(&reader.input, &reader.unpacked, &text) or not _read_id(&reader.input, &id):
        return False
    add_sent(NULL, reader.stream.producers, reader.name.start, reader.name.size, text.start, text.size, id)
    return True


cdef bint _end_producers(Reader* reader) noexcept nogil:
    """Reads the totals of IDs added and of duplicates."""
    cdef int64_t added, duplicates
    if not _read_count(&reader.input, &added) or not _read_count(&reader.input, &duplicates):
        return False
    if reader.stream.producers == NULL and (added or duplicates):
        reader.stream.producers = new_producers(DURATION_S_USUAL, SENT_USUAL)
    if reader.stream.producers != NULL:
        reader.stream.producers.added, reader.stream.producers.duplicates = added, duplicates
    return True


for _code in (STREAM_1, STREAM_2, STREAM_3, STREAM_4, STREAM_5):
    register_code(_code, _load)
