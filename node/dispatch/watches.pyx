# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""WATCH: a transaction runs only if no watched key has changed.

A watch ends at the first touch: the client is flagged and all its keys are dropped, so a key that changes
often costs nothing more. Any change touches a key, including expiry and eviction. FLUSHALL, SWAPDB and
loading another data set touch the keys that existed before or exist afterwards, unless they had expired.
Whether a key exists is recorded when the watch starts; any change since then would have ended the watch. A
key that has expired by EXEC counts as touched even if it has not been removed yet. A key that had already
expired at WATCH (a replica hides it until its primary's DEL arrives) is not touched by its removal.

As in Redis, a change to only the consumer groups of an existing stream does not touch it: a client may watch
a stream, read it through a group, and acknowledge in the transaction.

Source: https://redis.io/commands/watch/
"""

from libc.stdint cimport uint64_t
from libc.string cimport strcmp, strncmp

from node.base.borrowed cimport list_item
from node.client.topics cimport (
    Interest, Walk, add_interest, add_topic, close_topics, find_interest, first_topic, next_topic, open_topics, pin_all, unpin,
    unpin_all,
)
from node.engine.core.buffer cimport Buffer
from node.engine.core.records cimport TIMED, expiry_of
from node.engine.core.table cimport record_at
from node.engine.keyspace.database cimport Keyspace

cdef enum:  # the state of a key; an interest's mark has the one that its client saw
    MISSING
    PRESENT
    EXPIRED  # but still there


cdef class Watches:
    def __init__(self, Clock clock not None, list databases not None):
        self._clock, self._databases = clock, databases

    def __cinit__(self):
        open_topics(&self.keys, False)

    def __dealloc__(self):
        close_topics(&self.keys)

    cdef void watch(self, Client client, const char* key, size_t size) noexcept nogil:
        cdef Topic* topic
        if not client.is_touched:
            topic = add_topic(&self.keys, client.db.index, key, size, b"", 0)
            if find_interest(topic, &client.watched) == NULL:
                add_interest(topic, &client.watched, <void*> client).mark = self._state_of(topic)

    cdef bint is_touched(self, Client client) noexcept nogil:
        """Whether a key that the client watches has changed since."""
        cdef const Interest* watch = client.watched.first
        while watch != NULL:
            if watch.mark != EXPIRED and self._state_of(watch.topic) == EXPIRED:
                return True
            watch = watch.next_own
        return client.is_touched

    cdef int _state_of(self, const Topic* key) noexcept nogil:
        cdef int slot = (<Keyspace> list_item(self._databases, key.db)).slot_for(key.name, key.size)
        cdef uint64_t* entry = (<Keyspace> list_item(self._databases, key.db)).entry_of(key.name, key.size, slot, key.hashed)
        if entry == NULL:
            return MISSING
        return EXPIRED if record_at(entry)[0] & TIMED and expiry_of(record_at(entry)) <= self._clock.now_ms else PRESENT

    # Keys change

    cdef void changed(self, const Change* change) noexcept nogil:
        """Deliveries and acknowledgements have an empty event name."""
        cdef Topic* key = first_topic(&self.keys, change.key, change.size, change.hashed)
        cdef Interest* watch
        while key != NULL and key.db != change.db:
            key = key.other
        if key == NULL:
            return
        cdef bint is_of_groups = not change.event[0] or not strncmp(change.event, b"xgroup-", 7) or not strcmp(change.event, b"xsetid")
        key.pins += 1
        watch = key.interests.first
        while watch != NULL:
            if watch.mark == EXPIRED and self._state_of(key) == MISSING:
                watch.mark = MISSING  # the client already saw it as missing
                watch = watch.next
            else:
                watch = watch.next if watch.mark == PRESENT and is_of_groups else _touch(watch)
        unpin(key)

    cdef void database_replaced(self, int db) noexcept nogil:
        """Called when a database was flushed or its contents were replaced; -1: all."""
        cdef Buffer pinned = Buffer(NULL, 0, 0)
        cdef Topic* key
        cdef Interest* watch
        cdef size_t at
        cdef int state
        pin_all(&self.keys, &pinned)
        for at in range(self.keys.count):
            key = (<Topic**> pinned.start)[at]
            watch, state = key.interests.first if db < 0 or key.db == db else NULL, self._state_of(key)
            while watch != NULL:
                if watch.mark == PRESENT or state == PRESENT:
                    watch = _touch(watch)
                else:
                    watch.mark = state
                    watch = watch.next
        unpin_all(&pinned)

    def all_replaced(self):
        """Called when another data set has replaced ours."""
        self.database_replaced(-1)

    def recheck(self):
        """Touches the watched keys that disappeared without a change event, as when a slot is dropped."""
        cdef Buffer pinned = Buffer(NULL, 0, 0)
        cdef Interest* watch
        cdef size_t at
        pin_all(&self.keys, &pinned)
        for at in range(self.keys.count):
            watch = (<Topic**> pinned.start)[at].interests.first if self._state_of((<Topic**> pinned.start)[at]) == MISSING else NULL
            while watch != NULL:
                watch = _touch(watch) if watch.mark == PRESENT else watch.next
        unpin_all(&pinned)

    def touch_slots(self, slots):
        """Touches all watched keys of these slots, because they may soon change on another node."""
        cdef Buffer pinned = Buffer(NULL, 0, 0)
        cdef Interest* watch
        cdef size_t at
        pin_all(&self.keys, &pinned)
        for at in range(self.keys.count):
            watch = (<Topic**> pinned.start)[at].interests.first
            if watch != NULL and watched_slot(watch) in slots:
                while watch != NULL:
                    watch = _touch(watch)
        unpin_all(&pinned)

    # INFO

    def count_keys(self):
        return self.keys.count

    def count_watching(self):
        """How many clients are watching keys."""
        cdef Walk walk = Walk(0, 0, NULL)
        cdef const Interest* watch
        cdef size_t count = 0
        while next_topic(&self.keys, &walk) != NULL:
            watch = walk.topic.interests.first
            while watch != NULL:
                count += watch.previous_own == NULL
                watch = watch.next
        return count


cdef int watched_slot(const Interest* watch) noexcept nogil:
    return (<Keyspace> list_item((<Client> watch.holder).databases, watch.topic.db)).slot_for(watch.topic.name, watch.topic.size)


cdef Interest* _touch(Interest* watch) noexcept nogil:
    """Returns the next watch of the same key, which must be pinned."""
    cdef Interest* following = watch.next
    cdef void* client = watch.holder
    (<Client> client).touched_slot = watched_slot(watch)
    (<Client> client).unwatch()
    (<Client> client).is_touched = True
    return following
