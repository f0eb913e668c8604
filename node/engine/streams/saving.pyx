# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Saves streams to RDB files and DUMP payloads, in steps of less than a millisecond. Format: loading.pyx.

Writes version 2, which other servers have read since Redis 7.0 (2022). A later version is used only if the
stream has released entries or producers' IDs, which version 2 cannot store.

Readers that do not know the later versions always get version 2. Producers' IDs are then left out. Released
entries go to a consumer with an empty name, as Redis 8.8 shows them, and can be claimed from it at once.
"""

from libc.stdint cimport uint32_t, uint64_t

from node.engine.core.buffer cimport Buffer, reserve
from node.engine.files.steps cimport ends_step, save_string
from node.engine.files.writing cimport write_length, write_time
from node.engine.core.memory cimport allocate
from node.engine.streams.groups cimport Age, Consumer, Delivery, Group
from node.engine.streams.ids cimport StreamId, ms_of, seq_of
from node.engine.streams.loading cimport STREAM_2, STREAM_4, STREAM_5, version_of
from node.engine.streams.names cimport find_name
from node.engine.streams.order cimport Order, Position, entry_at, id_of, move_on, to_first
from node.engine.streams.producers cimport Producer, Producers, Sent
from node.engine.streams.value cimport Node, Stream, stream_of, stream_type
from node.engine.core.values cimport FOR_VALKEY, Saving

cdef enum:
    ID_BYTES = 16

    FOR_OLDER_REDIS = 3  # a reader in addition to those in values.pxd: `node.formats.rdb.primitives.RdbDialect`

    # Written for a stream without producers, as in Redis; the loader does not treat them as explicit settings
    IDMP_DURATION_S = 100
    IDMP_ENTRIES = 100

    # Phases: what is written next
    NODES = 0
    GROUPS = 1
    DELIVERIES = 2
    CONSUMERS = 3
    OWNED = 4  # IDs that are pending for a consumer
    GIVEN_BACK = 5
    PRODUCERS = 6
    SENT = 7  # by a producer
    DONE = 8
    NAMELESS = 9  # pending IDs of the consumer with the empty name, and released IDs


cdef int _code_of(const Stream* stream, int reader) noexcept nogil:
    """The type code to write: the oldest version that holds the whole stream, if the reader knows it."""
    cdef const Group* group
    cdef uint32_t at
    if reader == FOR_VALKEY or reader == FOR_OLDER_REDIS:
        return STREAM_2
    for at in range(stream.groups.count):
        group = <const Group*> stream.groups.items[at]
        if group.ages != NULL and group.ages.given_back:
            return STREAM_5
    return STREAM_2 if stream.producers == NULL else STREAM_4


cdef void _write_id(Buffer* out, StreamId id) noexcept nogil:
    """Writes an ID as two RDB lengths."""
    write_length(out, ms_of(id))
    write_length(out, seq_of(id))


cdef void _put_id(char* at, StreamId id) noexcept nogil:
    """Writes an ID as 16 raw bytes."""
    cdef int byte
    for byte in range(ID_BYTES):
        at[byte] = <char> <uint64_t> (id >> 8 * (ID_BYTES - 1 - byte))


cdef void _append_id(Buffer* out, StreamId id) noexcept nogil:
    _put_id(reserve(out, ID_BYTES), id)
    out.size += ID_BYTES


cdef struct Walk:  # progress of writing a stream, which must not change meanwhile
    const Stream* stream
    int code, version, phase
    Position position
    uint32_t groups, consumers, producers  # written so far
    const Sent* sent  # the current producer's next ID


cdef void _begin(Walk* walk, const Stream* stream, Saving* to) noexcept nogil:
    walk.code = _code_of(stream, to.reader)
    walk.stream, walk.version, walk.phase = stream, version_of(walk.code), NODES
    walk.groups = walk.consumers = walk.producers = 0
    walk.sent = NULL
    to_first(&walk.position)
    write_length(&to.out, stream.nodes.count)


cdef int _save(const char* record, Saving* to) noexcept nogil:
    if not to.goes_on:
        to.walk = allocate(sizeof(Walk))
        _begin(<Walk*> to.walk, stream_of(record), to)
    cdef Walk* walk = <Walk*> to.walk
    while walk.phase != DONE and not ends_step(to):
        if walk.phase == NODES:
            _write_node(walk, to)
        elif walk.phase == GROUPS:
            _write_group(walk, to)
        elif walk.phase == DELIVERIES:
            _write_delivery(walk, to)
        elif walk.phase == CONSUMERS:
            _write_consumer(walk, to)
        elif walk.phase == OWNED:
            _write_owned(walk, to)
        elif walk.phase == NAMELESS:
            _write_nameless(walk, to)
        elif walk.phase == GIVEN_BACK:
            _write_given_back(walk, to)
        elif walk.phase == PRODUCERS:
            _write_producer(walk, to)
        else:
            _write_sent(walk, to)
    return walk.code


cdef void _write_node(Walk* walk, Saving* to) noexcept nogil:
    cdef const Node* node = <const Node*> entry_at(&walk.stream.nodes, &walk.position)
    cdef char[ID_BYTES] base
    if node == NULL:
        _write_counts(walk, to)
        return
    _put_id(base, node.base)
    save_string(to, base, ID_BYTES)
    save_string(to, node.pack, node.size)
    move_on(&walk.stream.nodes, &walk.position)


cdef void _write_counts(Walk* walk, Saving* to) noexcept nogil:
    cdef const Stream* stream = walk.stream
    write_length(&to.out, stream.length)
    _write_id(&to.out, stream.last_id)
    _write_id(&to.out, stream.first_id)
    _write_id(&to.out, stream.max_deleted_id)
    write_length(&to.out, stream.entries_added)
    write_length(&to.out, stream.groups.count)
    walk.phase = GROUPS


cdef void _write_group(Walk* walk, Saving* to) noexcept nogil:
    cdef const Group* group
    if walk.groups == walk.stream.groups.count:
        _end_groups(walk, to)
        return
    group = <const Group*> walk.stream.groups.items[walk.groups]
    save_string(to, group.name.text, group.name.size)
    _write_id(&to.out, group.last_id)
    write_length(&to.out, <uint64_t> group.entries_read)  # NOT_KNOWN becomes the maximum length
    write_length(&to.out, group.pending.count)
    to_first(&walk.position)
    walk.phase, walk.consumers = DELIVERIES, 0


cdef void _write_delivery(Walk* walk, Saving* to) noexcept nogil:
    cdef const Group* group = <const Group*> walk.stream.groups.items[walk.groups]
    cdef const Delivery* delivery = <const Delivery*> entry_at(&group.pending, &walk.position)
    if delivery == NULL:
        write_length(&to.out, group.consumers.count + _needs_nameless(walk, group))
        walk.phase = CONSUMERS
        return
    _append_id(&to.out, delivery.id)
    write_time(&to.out, delivery.time_ms)
    write_length(&to.out, delivery.count)
    move_on(&group.pending, &walk.position)


cdef inline uint64_t _nobodys(const Walk* walk, const Group* group) noexcept nogil:
    """The number of released entries that need an owner because this version cannot store them without."""
    return 0 if walk.version >= 5 or group.ages == NULL else group.ages.given_back


cdef bint _needs_nameless(const Walk* walk, const Group* group) noexcept nogil:
    """Whether a consumer with an empty name must be added to own the released entries."""
    return _nobodys(walk, group) and find_name(&group.consumers, b"", 0) == NULL


cdef void _write_consumer(Walk* walk, Saving* to) noexcept nogil:
    cdef const Group* group = <const Group*> walk.stream.groups.items[walk.groups]
    cdef const Consumer* consumer
    if walk.consumers == group.consumers.count and _needs_nameless(walk, group):
        save_string(to, b"", 0)
        write_time(&to.out, 0)
        write_length(&to.out, _nobodys(walk, group))
        to_first(&walk.position)
        walk.phase = NAMELESS
        return
    if walk.consumers >= group.consumers.count:
        walk.groups += 1
        walk.phase = GROUPS
        if walk.version >= 5:
            write_length(&to.out, 0 if group.ages == NULL else group.ages.given_back)
            to_first(&walk.position)
            walk.phase = GIVEN_BACK
        return
    consumer = <const Consumer*> group.consumers.items[walk.consumers]
    save_string(to, consumer.name.text, consumer.name.size)
    write_time(&to.out, consumer.seen_ms)
    if walk.version >= 3:
        write_time(&to.out, consumer.active_ms)
    to_first(&walk.position)
    if consumer.name.size or not _nobodys(walk, group):
        write_length(&to.out, consumer.pending.count)
        walk.phase = OWNED
    else:
        write_length(&to.out, consumer.pending.count + _nobodys(walk, group))
        walk.phase = NAMELESS


cdef void _write_owned(Walk* walk, Saving* to) noexcept nogil:
    cdef const Group* group = <const Group*> walk.stream.groups.items[walk.groups]
    cdef const Order* pending = &(<const Consumer*> group.consumers.items[walk.consumers]).pending
    if walk.position.chunk == pending.size:
        walk.consumers += 1
        walk.phase = CONSUMERS
        return
    _append_id(&to.out, id_of(entry_at(pending, &walk.position)))
    move_on(pending, &walk.position)


cdef void _write_nameless(Walk* walk, Saving* to) noexcept nogil:
    """Writes the ID of the group's next pending entry if it is released or its owner's name is empty."""
    cdef const Group* group = <const Group*> walk.stream.groups.items[walk.groups]
    cdef const Delivery* delivery = <const Delivery*> entry_at(&group.pending, &walk.position)
    if delivery == NULL:
        walk.consumers += 1
        walk.phase = CONSUMERS
        return
    if delivery.consumer == NULL or not delivery.consumer.name.size:
        _append_id(&to.out, delivery.id)
    move_on(&group.pending, &walk.position)


cdef void _write_given_back(Walk* walk, Saving* to) noexcept nogil:
    """Writes the next released ID. Released entries come first in the age order."""
    cdef const Group* group = <const Group*> walk.stream.groups.items[walk.groups - 1]
    cdef const Age* age = NULL if group.ages == NULL else <Age*> entry_at(&group.ages.order, &walk.position)
    if age == NULL or ms_of(age.position):
        walk.phase = GROUPS
        return
    _append_id(&to.out, age.id)
    move_on(&group.ages.order, &walk.position)


# Producers


cdef void _end_groups(Walk* walk, Saving* to) noexcept nogil:
    cdef const Producers* producers = walk.stream.producers
    walk.phase = DONE
    if walk.version < 4:
        return
    if producers == NULL:
        write_length(&to.out, IDMP_DURATION_S)
        write_length(&to.out, IDMP_ENTRIES)
        write_length(&to.out, 0)
        write_length(&to.out, 0)
        write_length(&to.out, 0)
        return
    write_length(&to.out, producers.duration_s)
    write_length(&to.out, producers.most)
    write_length(&to.out, producers.names.count)
    walk.phase, walk.producers = PRODUCERS, 0


cdef void _write_producer(Walk* walk, Saving* to) noexcept nogil:
    cdef const Producers* producers = walk.stream.producers
    cdef const Producer* producer
    if walk.producers == producers.names.count:
        write_length(&to.out, producers.added)
        write_length(&to.out, producers.duplicates)
        walk.phase = DONE
        return
    producer = <const Producer*> producers.names.items[walk.producers]
    save_string(to, producer.name.text, producer.name.size)
    write_length(&to.out, producer.sent.count)
    walk.phase, walk.sent = SENT, producer.first


cdef void _write_sent(Walk* walk, Saving* to) noexcept nogil:
    if walk.sent == NULL:
        walk.producers += 1
        walk.phase = PRODUCERS
        return
    save_string(to, walk.sent.name.text, walk.sent.name.size)
    _write_id(&to.out, walk.sent.id)
    walk.sent = walk.sent.following


stream_type.save = _save
