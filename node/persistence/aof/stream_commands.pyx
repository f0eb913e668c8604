# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Encodes a stream as the commands that recreate it: entries, counters, groups, producers.

A first pass leaves two kinds of streams to RESTORE:

- XCLAIM, XNACK and XIDMPRECORD cannot refer to a deleted entry.
- A node shares only the field names of its first entry. Without the entries that were removed from a node, later
  nodes would begin elsewhere. If entries differ in their names, the copy could then be much larger.

An older server gets what `node.dataset.downgrade` describes.

Source: https://redis.io/commands/xsetid/ and xclaim/.
"""

from libc.string cimport memcmp

from node.engine.core.values cimport FOR_REDIS
from node.engine.files.listpacks cimport Text
from node.engine.streams.elements cimport read_text, skip
from node.engine.streams.groups cimport Age, Delivery, Group
from node.engine.streams.ids cimport ID_TEXT_BYTES, StreamId, write_id
from node.engine.streams.names cimport Name
from node.engine.streams.order cimport entry_at, look_up, move_on, to_first
from node.engine.streams.producers cimport Producer, Producers
from node.engine.streams.value cimport SAME_FIELDS, Stream, find_entry, next_entry, open_cursor, removed_in, stream_of
from node.persistence.aof.arguments cimport begin_command, put_arg, put_head, put_key, put_keyword, put_number, put_whole

cdef enum:  # phases: what comes next
    NAMES, ENTRY, PAIR, GROUP, CONSUMER, DELIVERY, RELEASED, PRODUCER, SENT, DONE


cdef void open_stream(StreamWalk* walk, const char* record) noexcept nogil:
    walk.phase, walk.is_checking, walk.field = NAMES, True, NULL
    walk.needs_restore = walk.is_mixed = False
    walk.has_removed = stream_of(record).max_deleted_id > stream_of(record).first_id  # perhaps a whole node
    walk.group = walk.producer = 0
    open_cursor(&walk.entries, stream_of(record), 0)


cdef bint put_stream_part(StreamWalk* walk, const char* record, Saving* to) noexcept nogil:
    """Writes at most a command or two. False at the end, or if the stream `needs_restore`."""
    if walk.phase == NAMES:
        _check_names(walk)
    elif walk.phase == ENTRY:
        _put_entry(walk, record, to)
    elif walk.phase == PAIR:
        _put_pair(walk, to)
    elif walk.phase == GROUP:
        _put_group(walk, record, to)
    elif walk.phase == CONSUMER:
        _put_consumer(walk, record, to)
    elif walk.phase == DELIVERY:
        _put_delivery(walk, record, to)
    elif walk.phase == RELEASED:
        _put_released(walk, record, to)
    elif walk.phase == PRODUCER:
        _next_producer(walk, stream_of(record).producers)
    else:
        _put_sent(walk, record, to)
    if walk.phase == DONE and walk.is_checking:
        walk.phase, walk.is_checking = ENTRY, False
        walk.group = walk.producer = 0
        open_cursor(&walk.entries, stream_of(record), 0)
    return walk.phase != DONE and not walk.needs_restore


cdef void _check(StreamWalk* walk, const char* record, StreamId id) noexcept nogil:
    walk.needs_restore = not find_entry(&walk.entries, stream_of(record), id, &walk.entry)


cdef void _check_names(StreamWalk* walk) noexcept nogil:
    cdef int64_t width = walk.entries.width
    if not next_entry(&walk.entries, &walk.entry):
        walk.phase = GROUP
        return
    walk.is_mixed |= not walk.entry.flags & SAME_FIELDS
    if walk.field != walk.entries.fields:
        walk.has_removed |= removed_in(walk.entries.node) > 0
        if walk.field != NULL:
            walk.is_mixed |= width != walk.entries.width or not _are_equal(walk.field, walk.entries.fields, width)
        walk.field = walk.entries.fields
    walk.needs_restore = walk.has_removed and walk.is_mixed


cdef bint _are_equal(const char* one, const char* other, int64_t count) noexcept nogil:
    """Compares so many elements of two listpacks."""
    cdef const char* one_end = one
    cdef const char* other_end = other
    for _ in range(count):
        one_end, other_end = skip(one_end), skip(other_end)
    return one_end - one == other_end - other and not memcmp(one, other, one_end - one)


cdef void _put_id(Saving* to, StreamId id) noexcept nogil:
    cdef char[ID_TEXT_BYTES] text
    put_whole(&to.out, text, write_id(text, id))


cdef void _put_name(Saving* to, const Name* name) noexcept nogil:
    put_arg(to, name.text, name.size)


cdef void _put_option(Saving* to, const char* name, int64_t value) noexcept nogil:
    put_keyword(to, name)
    put_number(to, value)


# Entries


cdef void _put_entry(StreamWalk* walk, const char* record, Saving* to) noexcept nogil:
    if next_entry(&walk.entries, &walk.entry):
        begin_command(to, b"XADD", record, 1 + 2 * walk.entry.pairs)
        _put_id(to, walk.entry.id)
        walk.phase, walk.field = PAIR, walk.entries.fields
    else:
        _put_counters(record, to)
        walk.phase = GROUP


cdef void _put_pair(StreamWalk* walk, Saving* to) noexcept nogil:
    cdef Text text
    if not walk.entry.pairs:
        walk.phase = ENTRY
        return
    if walk.entry.flags & SAME_FIELDS:
        walk.field = read_text(walk.field, &text)
    else:
        walk.entry.items = read_text(walk.entry.items, &text)
    put_arg(to, text.start, text.size)
    walk.entry.items = read_text(walk.entry.items, &text)
    put_arg(to, text.start, text.size)
    walk.entry.pairs -= 1


cdef void _put_counters(const char* record, Saving* to) noexcept nogil:
    cdef const Stream* stream = stream_of(record)
    if not stream.length:  # an entry is added and trimmed at once
        begin_command(to, b"XADD", record, 5)
        _put_option(to, b"MAXLEN", 0)
        _put_id(to, stream.last_id + (stream.last_id == 0))
        put_keyword(to, b"x")
        put_keyword(to, b"y")
    begin_command(to, b"XSETID", record, 5)
    _put_id(to, stream.last_id)
    _put_option(to, b"ENTRIESADDED", stream.entries_added)
    put_keyword(to, b"MAXDELETEDID")
    _put_id(to, stream.max_deleted_id)


# Groups


cdef inline const Group* _group(const StreamWalk* walk, const char* record) noexcept nogil:
    return <const Group*> stream_of(record).groups.items[walk.group]


cdef void _begin_xgroup(Saving* to, const char* name, const char* record, const Group* group, size_t arguments) noexcept nogil:
    put_head(&to.out, c"*", 4 + arguments)
    put_keyword(to, b"XGROUP")
    put_keyword(to, name)
    put_key(to, record)
    _put_name(to, &group.name)


cdef void _put_group(StreamWalk* walk, const char* record, Saving* to) noexcept nogil:
    if walk.group == stream_of(record).groups.count:
        _begin_producers(walk, record, to)
        return
    cdef const Group* group = _group(walk, record)
    if not walk.is_checking:
        _begin_xgroup(to, b"CREATE", record, group, 3)
        _put_id(to, group.last_id)
        _put_option(to, b"ENTRIESREAD", group.entries_read)
    walk.phase, walk.done = CONSUMER, 0


cdef void _put_consumer(StreamWalk* walk, const char* record, Saving* to) noexcept nogil:
    cdef const Group* group = _group(walk, record)
    if walk.is_checking or walk.done == group.consumers.count:
        to_first(&walk.position)
        walk.phase = DELIVERY
        return
    _begin_xgroup(to, b"CREATECONSUMER", record, group, 1)
    _put_name(to, group.consumers.items[walk.done])
    walk.done += 1


cdef void _put_delivery(StreamWalk* walk, const char* record, Saving* to) noexcept nogil:
    cdef const Group* group = _group(walk, record)
    cdef const Delivery* delivery = <const Delivery*> entry_at(&group.pending, &walk.position)
    if delivery == NULL:
        to_first(&walk.position)
        walk.phase, walk.done = RELEASED, 0
        return
    if walk.is_checking:
        _check(walk, record, delivery.id)
    elif delivery.consumer != NULL:
        _put_claim(to, record, group, delivery)
    move_on(&group.pending, &walk.position)


cdef void _put_claim(Saving* to, const char* record, const Group* group, const Delivery* delivery) noexcept nogil:
    begin_command(to, b"XCLAIM", record, 10)
    _put_name(to, &group.name)
    if delivery.consumer == NULL:
        put_keyword(to, b"")
    else:
        _put_name(to, &delivery.consumer.name)
    put_number(to, 0)
    _put_id(to, delivery.id)
    _put_option(to, b"TIME", delivery.time_ms)
    _put_option(to, b"RETRYCOUNT", delivery.count)
    put_keyword(to, b"JUSTID")
    put_keyword(to, b"FORCE")


cdef void _put_released(StreamWalk* walk, const char* record, Saving* to) noexcept nogil:
    """Writes the next released entry. These come first in the age order."""
    cdef const Group* group = _group(walk, record)
    if walk.is_checking or group.ages == NULL or walk.done == group.ages.given_back:
        walk.phase, walk.group = GROUP, walk.group + 1
        return
    cdef const Age* age = <const Age*> entry_at(&group.ages.order, &walk.position)
    cdef const Delivery* delivery = <const Delivery*> look_up(&group.pending, age.id)
    move_on(&group.ages.order, &walk.position)
    walk.done += 1
    if to.reader != FOR_REDIS:
        _put_claim(to, record, group, delivery)
        return
    begin_command(to, b"XNACK", record, 8)
    _put_name(to, &group.name)
    put_keyword(to, b"FAIL")
    _put_option(to, b"IDS", 1)
    _put_id(to, delivery.id)
    _put_option(to, b"RETRYCOUNT", delivery.count)
    put_keyword(to, b"FORCE")


# Producers


cdef void _begin_producers(StreamWalk* walk, const char* record, Saving* to) noexcept nogil:
    cdef const Producers* producers = stream_of(record).producers
    walk.phase = DONE if producers == NULL or to.reader != FOR_REDIS else PRODUCER
    if walk.phase == PRODUCER and not walk.is_checking:
        begin_command(to, b"XCFGSET", record, 4)
        _put_option(to, b"IDMP-DURATION", producers.duration_s)
        _put_option(to, b"IDMP-MAXSIZE", producers.most)


cdef void _next_producer(StreamWalk* walk, const Producers* producers) noexcept nogil:
    if walk.producer == producers.names.count:
        walk.phase = DONE
    else:
        walk.phase, walk.sent = SENT, (<const Producer*> producers.names.items[walk.producer]).first


cdef void _put_sent(StreamWalk* walk, const char* record, Saving* to) noexcept nogil:
    if walk.sent == NULL:
        walk.phase, walk.producer = PRODUCER, walk.producer + 1
        return
    if walk.is_checking:
        _check(walk, record, walk.sent.id)
    else:
        begin_command(to, b"XIDMPRECORD", record, 3)
        _put_name(to, stream_of(record).producers.names.items[walk.producer])
        _put_name(to, &walk.sent.name)
        _put_id(to, walk.sent.id)
    walk.sent = walk.sent.following
