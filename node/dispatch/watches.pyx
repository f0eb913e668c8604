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

from node.dispatch.key_filter cimport count_key
from node.engine.core.crc16 cimport slot_of
from node.engine.keyspace.database cimport Keyspace
from node.engine.core.records cimport TIMED, expiry_of
from node.engine.core.table cimport hash_of, record_at


cdef class Watches:
    """`watched` has the watches of each database index and key."""

    def __init__(self, Clock clock not None, list databases not None):
        self._clock, self._databases, self.watched = clock, databases, {}

    cdef int watch(self, Client client, bytes key) except -1:
        cdef tuple name = (client.db.index, key)
        if client.watch is None:
            client.watch = Watch.__new__(Watch)
        if client.watch.is_touched or name in client.watch.keys:
            return 0
        client.watch.keys[name] = self._exists(name)
        (<dict> self.watched.setdefault(name, {}))[client.watch] = None
        count_key(&self.filter, key, 1)
        return 0

    cpdef unwatch(self, Client client):
        if client.watch is not None:
            self._forget_keys(client.watch)
            client.watch = None

    cdef bint is_touched(self, Client client) except -1:
        """Whether a key that the client watches has changed since."""
        if client.watch is None:
            return False
        for name, existed in client.watch.keys.items():
            if existed is not None and self._exists(name) is None:
                return True
        return client.watch.is_touched

    cdef int _touch(self, Watch watch) except -1:
        watch.is_touched = True
        return self._forget_keys(watch)

    cdef int _forget_keys(self, Watch watch) except -1:
        cdef dict watches
        cdef tuple name
        for name in watch.keys:
            watches = self.watched[name]
            del watches[watch]
            if not watches:
                del self.watched[name]
            count_key(&self.filter, name[1], -1)
        watch.keys.clear()
        return 0

    cdef object _exists(self, tuple name):
        """True or False; None if the key has expired but is still there."""
        cdef Keyspace db = self._databases[name[0]]
        cdef bytes key = name[1]
        cdef uint64_t* entry = db.entry_of(key, len(key), slot_of(key, len(key)), hash_of(key, len(key)))
        if entry == NULL:
            return False
        return None if record_at(entry)[0] & TIMED and expiry_of(record_at(entry)) <= self._clock.now_ms else True

    # Keys change

    cdef int changed(self, int db, bytes key, const char* event) except -1:
        """Deliveries and acknowledgements have an empty event name."""
        cdef tuple name = (db, key)
        cdef bint is_of_groups = not event[0] or strncmp(event, b"xgroup-", 7) == 0 or strcmp(event, b"xsetid") == 0
        cdef Watch watch
        for watch in list(self.watched.get(name, ())):
            existed = watch.keys[name]
            if existed is None and self._exists(name) is False:
                watch.keys[name] = False  # the client already saw it as missing
            elif not (existed and is_of_groups):
                self._touch(watch)
        return 0

    def database_replaced(self, db):
        """Called when a database was flushed or its contents were replaced."""
        cdef Watch watch
        for name in [name for name in self.watched if name[0] == db]:
            exists = self._exists(name)
            for watch in list(self.watched.get(name, ())):
                if watch.keys[name] or exists:
                    self._touch(watch)
                else:
                    watch.keys[name] = exists

    def all_replaced(self):
        """Called when another data set has replaced ours."""
        for db in {db for db, _ in self.watched}:
            self.database_replaced(db)

    def recheck(self):
        """Touches the watched keys that disappeared without a change event, as when a slot is dropped."""
        cdef Watch watch
        for name in list(self.watched):
            if self._exists(name) is False:
                for watch in list(self.watched.get(name, ())):
                    if watch.keys[name]:
                        self._touch(watch)

    def count_watching(self):
        """How many clients are watching keys."""
        return len({watch for watches in self.watched.values() for watch in watches})
