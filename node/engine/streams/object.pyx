# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Streams for Python code, which reads them to report on them and to compare them."""

from collections import namedtuple

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport INT64_MAX, INT64_MIN, int64_t, uint32_t

from node.engine.files.listpacks cimport Text
from node.engine.streams.elements cimport read_text
from node.engine.streams.groups cimport (
    NOT_KNOWN, Age, Consumer as ConsumerValue, Delivery as DeliveryValue, Group as GroupValue, lag_of,
)
from node.engine.streams.ids cimport ID_TEXT_BYTES, LAST_ID, StreamId, write_id
from node.engine.streams.names cimport Name
from node.engine.streams.order cimport Order, Position, entry_at, id_of, move_on, to_first
from node.engine.streams.producers cimport Producer, Producers as ProducersValue, Sent
from node.engine.streams.value cimport (
    SAME_FIELDS, Cursor, Entry, Node, Stream as Value, find_entry, is_stream, last_entry_id, next_entry, open_cursor, removed_in,
    stream_of,
)
from node.engine.core.values cimport Held

from node.engine.core.values import show


StreamEntry = namedtuple("StreamEntry", ("id", "items"))
Delivery = namedtuple("Delivery", ("consumer", "time_ms", "times"))
Consumer = namedtuple("Consumer", ("seen_ms", "active_ms", "pending"))
Group = namedtuple("Group", ("last_id", "entries_read", "lag", "consumers", "pending", "given_back"))
Producers = namedtuple("Producers", ("duration_s", "most", "added", "duplicates", "sent"))


def format_id(StreamId id):
    """Formats an ID as clients see it."""
    cdef char[ID_TEXT_BYTES] text
    return PyBytes_FromStringAndSize(text, write_id(text, id))


cdef list _items(const Cursor* cursor, const Entry* entry):
    """The entry's fields and values, alternating."""
    cdef const char* field = cursor.fields
    cdef const char* item = entry.items
    cdef int64_t at
    cdef Text text
    cdef list items = []
    for at in range(2 * entry.pairs):
        if entry.flags & SAME_FIELDS and at & 1 == 0:
            field = read_text(field, &text)
        else:
            item = read_text(item, &text)
        items.append(PyBytes_FromStringAndSize(text.start, text.size))
    return items


cdef list _ids(const Order* pending):
    cdef Position position
    cdef list ids = []
    to_first(&position)
    while position.chunk < pending.size:
        ids.append(id_of(entry_at(pending, &position)))
        move_on(pending, &position)
    return ids


cdef inline bytes _text(const Name* name):
    return PyBytes_FromStringAndSize(name.text, name.size)


cdef inline object _known(int64_t count, int64_t unknown):
    return None if count == unknown else count


cdef list _given_back(const GroupValue* group):
    """The IDs of released entries, in the order of their release."""
    cdef Position position
    cdef list ids = []
    to_first(&position)
    while group.ages != NULL and len(ids) < group.ages.given_back:
        ids.append((<const Age*> entry_at(&group.ages.order, &position)).id)
        move_on(&group.ages.order, &position)
    return ids


cdef object _group(const Value* stream, const GroupValue* group):
    cdef const ConsumerValue* consumer
    cdef const DeliveryValue* delivery
    cdef uint32_t at
    cdef dict consumers = {}, pending = {}
    cdef Position position
    for at in range(group.consumers.count):
        consumer = <const ConsumerValue*> group.consumers.items[at]
        consumers[_text(&consumer.name)] = Consumer(consumer.seen_ms, consumer.active_ms, _ids(&consumer.pending))
    to_first(&position)
    while position.chunk < group.pending.size:
        delivery = <const DeliveryValue*> entry_at(&group.pending, &position)
        owner = None if delivery.consumer == NULL else _text(&delivery.consumer.name)
        pending[delivery.id] = Delivery(owner, delivery.time_ms, delivery.count)
        move_on(&group.pending, &position)
    counts = _known(group.entries_read, NOT_KNOWN), _known(lag_of(stream, group), INT64_MIN)
    return Group(group.last_id, *counts, consumers, pending, _given_back(group))


cdef class Stream(Held):
    """Entries sorted by ID. An ID is the integer `milliseconds << 64 | sequence`."""

    def entries(self, StreamId low=0, high=None, count=None):
        """The entries with IDs from `low` to `high`, no more than `count`."""
        cdef Cursor cursor
        cdef Entry entry
        cdef StreamId last = LAST_ID if high is None else high
        cdef int64_t left = INT64_MAX if count is None else count
        cdef list found = []
        open_cursor(&cursor, stream_of(self.record), low)
        while left and next_entry(&cursor, &entry) and entry.id <= last:
            found.append(StreamEntry(entry.id, _items(&cursor, &entry)))
            left -= 1
        return found

    def __contains__(self, StreamId id):
        cdef Cursor cursor
        cdef Entry entry
        return find_entry(&cursor, stream_of(self.record), id, &entry)

    @property
    def first_id(self):
        """The ID of the first entry; 0 if the stream is empty."""
        return stream_of(self.record).first_id

    @property
    def last_id(self):
        """The highest ID the stream has ever had."""
        return stream_of(self.record).last_id

    @property
    def max_deleted_id(self):
        """The highest ID deleted explicitly, not by trimming."""
        return stream_of(self.record).max_deleted_id

    @property
    def entries_added(self):
        """The number of entries ever added."""
        return stream_of(self.record).entries_added

    @property
    def groups(self):
        """A snapshot of the consumer groups, by name."""
        cdef const Value* stream = stream_of(self.record)
        cdef uint32_t at
        return {
            _text(stream.groups.items[at]): _group(stream, <const GroupValue*> stream.groups.items[at])
            for at in range(stream.groups.count)
        }

    @property
    def producers(self):
        """The producers' idempotent IDs, oldest first; None if the stream has no producer state."""
        cdef const ProducersValue* producers = stream_of(self.record).producers
        cdef const Sent* one
        cdef uint32_t at
        cdef dict sent = {}
        if producers == NULL:
            return None
        for at in range(producers.names.count):
            one, ids = (<const Producer*> producers.names.items[at]).first, []
            while one != NULL:
                ids.append((_text(&one.name), one.id))
                one = one.following
            sent[_text(producers.names.items[at])] = ids
        return Producers(producers.duration_s, producers.most, producers.added, producers.duplicates, sent)

    def check(self):
        """Asserts the invariants."""
        cdef const Value* stream = stream_of(self.record)
        cdef Cursor cursor
        cdef int64_t live = 0
        ids = [entry.id for entry in self.entries()]
        assert is_stream(self.record)
        assert ids == sorted(set(ids))
        assert len(ids) == stream.length
        assert (ids[0] if ids else 0) == stream.first_id
        assert max(ids, default=0) == last_entry_id(stream) <= stream.last_id
        assert all(id in self for id in ids)
        cursor.stream = stream
        to_first(&cursor.position)
        while cursor.position.chunk < stream.nodes.size:
            node = <const Node*> entry_at(&stream.nodes, &cursor.position)
            assert removed_in(node) >= (not node.live)  # as in Redis, MINID can leave only removed entries
            live += node.live
            move_on(&stream.nodes, &cursor.position)
        assert live == stream.length
        for group in self.groups.values():
            assert list(group.pending) == sorted(group.pending)
            for name, consumer in group.consumers.items():
                assert consumer.pending == [id for id, each in group.pending.items() if each.consumer == name]
            assert sorted(group.given_back) == [id for id, each in group.pending.items() if each.consumer is None]
        for at in range(stream.groups.count):
            owner = <const GroupValue*> stream.groups.items[at]
            assert owner.ages == NULL or owner.ages.order.count == owner.pending.count


show("stream", Stream)
