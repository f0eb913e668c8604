# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""What follows a change, always in this order: it is propagated, and then signalled to whoever cares.

A command's changes come from three places: the keys that it found expired (`Changes.removals`), Python code
(`Changes.log`), and its engine handler (`Call.changes`). Expiry and eviction outside a command have only the
first two. A command is propagated as the client sent it, unless its handler rewrote it: a relative expiry time
becomes an absolute one, and a random choice becomes its outcome. An expired key is propagated as a DEL of its
own, before the command that found it.

Each change is signalled at once, also inside a transaction: to WATCH, to blocked clients, to client-side
caches, as a keyspace notification, and to any `watchers`.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport uint32_t, uint64_t
from libc.string cimport strcmp

from node.dispatch.call cimport append_bulk
from node.dispatch.key_filter cimport may_have
from node.dispatch.propagation cimport TO_ALL
from node.engine.core.buffer cimport Buffer, append
from node.engine.core.crc16 cimport slot_of
from node.engine.core.lazyfree cimport EVICTED, may_wait
from node.engine.keyspace.changes cimport Removal, next_removal
from node.engine.keyspace.database cimport Keyspace
from node.engine.core.records cimport lru_of
from node.engine.request cimport NOT_REWRITTEN, Located
from node.engine.core.table cimport hash_of, set_lru_at, record_at
from node.registry.command cimport MAY_REPLICATE, WRITE

from node.engine.events import EventClass

cdef enum:
    DATABASE = 0  # the class of a change to a whole database

cdef dict _CLASSES = {kind.value: kind for kind in EventClass}


cdef class Effects:
    """The `watchers` get a list of all changes (`node.keyspace.changes.Change`); the `slot_watchers` get those
    in held slots and those of whole databases. `on_failure` gets an exception in signalling, and the client.
    """

    def __init__(
        self, list databases not None, Changes changes not None, ServerState state not None, PropagationLog log not None,
        Watches watches not None, Blocking blocking not None, Invalidation invalidation not None, Notifications notifications not None,
    ):
        self._databases, self.changes, self._state, self.log = databases, changes, state, log
        self.watches, self.blocking, self.invalidation, self._notifications = watches, blocking, invalidation, notifications
        self._uses = (<Keyspace> databases[0]).uses
        self.watchers, self.slot_watchers = [], []

    cdef int apply(self, Call call, Client client) except -1:
        """Applies and clears all recorded changes. Without `call`, none is propagated as a request."""
        cdef Changes changes = self.changes
        if client is None or not client.is_loader:
            if self.log.sinks:
                self._propagate(call, client)
            if (
                self.watches.watched or self.blocking.waited or self.invalidation.clients or self.watchers or self.slot_watchers
                or self._uses.counts_only_writes or (self._notifications.is_on and self._notifications.channels.has_listeners())
            ):
                try:
                    self._signal_all(call, client)
                except Exception as failed:  # the command has run, and is propagated
                    self.on_failure(failed, client)
        if call is not None:
            changes.total += call.change_count
            call.change_count = 0
        if changes.removals.size or changes.log or changes.rewritten is not None:
            changes.clear()
        return 0

    cdef int _propagate(self, Call call, Client client) except -1:
        cdef Changes changes = self.changes
        cdef PropagationLog log = self.log
        cdef const Removal* removal = <const Removal*> changes.removals.start
        cdef Buffer* buffer
        cdef bint is_unit = client is not None and (
            changes.removals.size or changes.log or (call is not None and call.rewritten_count > 1)
        )
        log.depth += is_unit
        while changes.removals.size and <const char*> removal < changes.removals.start + changes.removals.size:
            # A replica that evicts does so for itself.
            if removal.reason != EVICTED or not (<Keyspace> self._databases[0]).policy.is_replica:
                buffer = log.open(removal.db, TO_ALL, 1)
                if may_wait(removal.reason):
                    append(buffer, b"*2\r\n$6\r\nUNLINK\r\n", 16)
                else:
                    append(buffer, b"*2\r\n$3\r\nDEL\r\n", 13)
                append_bulk(buffer, <const char*> (removal + 1), removal.size)
                log.close()
            removal = next_removal(removal)
        for db, argv in changes.expired:
            log.append_list(db, TO_ALL, argv)
        if changes.rewritten is not None:
            for db, argv in changes.rewritten:
                log.append_list(db, TO_ALL, argv)
        elif call is not None and (call.change_count or len(changes.log) > changes.expired_logged):
            if call.rewritten_count > 0:
                append(log.open(client.db.index, TO_ALL, call.rewritten_count), call.rewritten.start, call.rewritten.size)
                log.close()
            elif call.rewritten_count == NOT_REWRITTEN and call.command.flags & (WRITE | MAY_REPLICATE):
                call.encode(log.open(client.db.index, TO_ALL, 1))
                log.close()
        return log.end_unit() if is_unit else 0

    cdef int _signal_all(self, Call call, Client client) except -1:
        cdef Changes changes = self.changes
        cdef const Removal* removal = <const Removal*> changes.removals.start
        cdef Change change
        cdef bytes event, key
        cdef list fields
        cdef int number, part = 0
        cdef bint is_replaced = False
        self._seen = [] if self.watchers else None
        self._seen_in_slots = None
        while changes.removals.size and <const char*> removal < changes.removals.start + changes.removals.size:
            change = Change(b"expired", <const char*> (removal + 1), removal.size, removal.hashed, removal.db, c"x")
            if removal.reason == EVICTED:
                change.event, change.kind = b"evicted", c"e"
            self._signal(&change, None, None)
            removal = next_removal(removal)
        for number in range(len(changes.log)):
            kind, event, key, db = changes.log[number]
            change = Change(event, PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key), hash_of(key, len(key)), db, kind)
            self._signal(&change, changes.parts.get(number), client)
            is_replaced |= change.kind == DATABASE
        for number in range(0 if call is None else call.change_count):
            fields = None
            while part < call.part_count and call.parts[part].change == number:
                fields = fields or []
                fields.append(PyBytes_FromStringAndSize(call.parts[part].name, call.parts[part].size))
                part += 1
            self._signal(&call.changes[number], fields, client)
        if self._seen_in_slots is not None:
            self._call_each(self.slot_watchers, self._seen_in_slots, client)
        if self._seen is not None:
            self._call_each(self.watchers, self._seen, client)
        if is_replaced and self.invalidation.clients:
            self.invalidation.all_changed()
        return 0

    cdef int _call_each(self, list watchers, list changes, Client client) except -1:
        for watcher in watchers.copy():  # a watcher with nothing left to watch removes itself
            try:
                watcher(changes)
            except Exception as failed:
                self.on_failure(failed, client)
        return 0

    cdef int _signal(self, const Change* change, list fields, Client client) except -1:
        """`client` made the change; None: no client did."""
        cdef Notifications notifications = self._notifications
        cdef bint is_held = self._state.holds != NULL and self._state.holds[slot_of(change.key, change.size)]
        if self._seen is not None:
            self._seen.append(_as_tuple(change))
        if is_held or change.kind == DATABASE:
            self._seen_in_slots = self._seen_in_slots or []
            self._seen_in_slots.append(_as_tuple(change))
        if change.kind == DATABASE:
            return self._signal_database(change.db)
        if may_have(&self.watches.filter, change.hashed):
            self.watches.changed(change.db, change.key[:change.size], change.event)
        if may_have(&self.blocking.filter, change.hashed):
            self.blocking.changed(change.db, change.key[:change.size], change.event)
        if notifications.wanted[<int> change.kind] and change.event[0] and notifications.channels.has_listeners():
            try:
                notifications.publish(change.event, change.key, change.size, change.db)
                if fields is not None:
                    notifications.publish_fields(change.event, change.key[:change.size], change.db, fields)
            except Exception as failed:  # the others must still learn of the change
                self.on_failure(failed, client)
        if self.invalidation.clients and self.invalidation.concerns(change):
            try:
                self.invalidation.key_changed(change.key[:change.size], client)
            except Exception as failed:
                self.on_failure(failed, client)
        if self._uses.counts_only_writes and client is not None:
            self._record_modification(change, client)
        return 0

    cdef int _signal_database(self, int db) except -1:
        self.watches.database_replaced(db)
        return self.blocking.database_replaced(db)

    # The use of keys, for eviction: see node.observe.access

    cdef int _record_modification(self, const Change* change, Client client) except -1:
        cdef Keyspace db = self._databases[change.db]
        cdef uint64_t* entry
        if change.kind in b"noc" or strcmp(change.event, b"restore") == 0:
            return 0  # these accompany another change, and RESTORE sets the time itself
        entry = db.entry_of(change.key, change.size, slot_of(change.key, change.size), change.hashed)
        if entry != NULL:
            set_lru_at(entry, self._uses.made(client.now_ms))
        return 0

    cdef int touch_keys(self, Call call) except -1:
        """Records that a command, which has run, used its keys. MOVE and COPY create one in another database."""
        cdef const Located* key
        cdef const Change* change
        cdef int number, arg
        call.locate_keys()
        for number in range(call.key_count):
            arg = call.keys()[number]
            key = call.locate(arg)
            _touch(call, call.db.entry_of(call.argv[arg], call.sizes[arg], key.slot, key.hashed))
        for number in range(call.change_count):
            change = &call.changes[number]
            if change.db != call.client.db.index:
                db = <Keyspace> self._databases[change.db]
                _touch(call, db.entry_of(change.key, change.size, slot_of(change.key, change.size), change.hashed))
        return 0


cdef inline void _touch(Call call, uint64_t* entry) noexcept:
    cdef uint32_t before, after
    cdef bint touches = not call.client.no_touch or call.command.always_touches
    if entry != NULL:
        before = lru_of(record_at(entry))
        after = call.db.uses.used(before, call.now_ms, call.command.flags & WRITE, touches)
        if after != before:
            set_lru_at(entry, after)


cdef tuple _as_tuple(const Change* change):
    return _CLASSES[change.kind], change.event, change.key[:change.size], change.db
