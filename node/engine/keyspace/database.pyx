# cython: language_level=3, boundscheck=False, wraparound=False
"""The part of a database that every command touches. The rest is in `node.dataset.database`."""

from node.base.parallel cimport add_count
from node.engine.core.lazyfree cimport EXPIRED, because
from node.engine.keyspace.field_expiry cimport take_expiry
from node.engine.keyspace.key_counts cimport count_keys
from node.engine.keyspace.key_expiry cimport DueSlots, KeyExpiries, drop_key_expiry
from node.engine.keyspace.removals cimport retire_record
from node.engine.keyspace.slots cimport table_at
from node.engine.core.limits cimport limits_of
from node.engine.core.records cimport KIND, TIMED, VALUE, expiry_of, key_bytes, key_of
from node.engine.core.table cimport Table, find, hash_of, record_at, take
from node.engine.core.values cimport part_due_ms

import random


cdef class Policy:
    """What all of a node's databases share: when keys expire, the clock for their use, and whether requests may span slots."""

    def __init__(self, ServerState state=None):
        self.state = ServerState() if state is None else state
        self.expires = self.would_expire = self.active_expiry = True
        self.uses = UseClock(random.Random())

    cdef void add_one_shard_request(self) noexcept nogil:
        add_count(&self.one_shard_requests, 1)

    def count_one_shard_request(self):
        self.add_one_shard_request()


cdef class Keyspace:
    """Keys by slot, counters and limits. Numbers are C fields, not Python objects."""

    def __cinit__(self):
        self.only_slot = -1

    def key_slot(self, bytes key not None):
        """The slot that the key has in this database."""
        return self.slot_for(key, len(key))

    @property
    def limits(self):
        """The size limits of the compact encodings: see node.base.size_limits."""
        return self._limits

    @limits.setter
    def limits(self, limits):
        self._limits, self.small = limits, limits_of(limits)

    cdef uint64_t* entry_of(self, const char* key, size_t size, int slot, uint64_t hashed) noexcept nogil:
        """The table's entry for a key, even an expired one; NULL if there is none."""
        cdef Table* table = table_at(self.slots, slot)
        return NULL if table == NULL else find(table, key, size, hashed)

    cdef void unindex(self, const char* record, int slot, uint64_t hashed) noexcept nogil:
        """Removes a key from the indexes of key and field expiry times."""
        if record[0] & TIMED:
            drop_key_expiry(self.expiries, slot)
        if record[0] & KIND >= VALUE and part_due_ms(record):
            take_expiry(self.field_expiries, key_of(record), key_bytes(record), hashed)

    cdef void remove_for(self, int reason, const char* record, int slot, uint64_t hashed) noexcept nogil:
        """Removes a key that is EXPIRED or EVICTED, and records that."""
        cdef int before = because(reason)
        self.unindex(record, slot, hashed)
        cdef char* taken = take(table_at(self.slots, slot), key_of(record), key_bytes(record), hashed)
        retire_record(self.changes, self.index, taken, hashed, reason)
        because(before)
        count_keys(&self.count, -1)

    # Expiry

    cdef bint expire(self, const char* record, int slot, uint64_t hashed) noexcept nogil:
        """Handles a key past its expiry time; returns whether it is now removed or hidden."""
        if self.policy.from_primary:
            return False
        if self.policy.expires:
            self.remove_for(EXPIRED, record, slot, hashed)
            add_count(&self.expired_total, 1)
        return True

    def expire_found(self, bytes key not None, int slot):
        """Like `expire`, for Python code."""
        cdef uint64_t hashed = hash_of(key, len(key))
        return self.expire(record_at(self.entry_of(key, len(key), slot, hashed)), slot, hashed)

    def expire_due(self, int64_t now_ms, int limit, spared_slots=()):
        """Removes up to `limit` expired keys of the other slots; returns how many."""
        cdef KeyExpiries expiries = self.expiries
        cdef const char* record
        cdef DueSlots due
        cdef int slot, removed = 0
        cdef list skipped = []
        while removed < limit and expiries.take_earliest(now_ms, &due):
            for slot in due.slots[:due.count]:
                if spared_slots and slot in spared_slots:
                    skipped.append(slot)
                    continue
                while (record := expiries.first_in(slot, due.at_ms)) != NULL and removed < limit:
                    if expiry_of(record) > now_ms:  # the index clamps times in the far future
                        limit = 0
                        break
                    self.expire(record, slot, hash_of(key_of(record), key_bytes(record)))
                    removed += 1
        for slot in skipped:
            expiries.first_in(slot, 0)  # puts it back into the index
        return removed

    def is_over(self, int64_t expire_at_ms, int64_t now_ms):
        return self.removes_at(expire_at_ms, now_ms)

    cdef bint removes_at(self, int64_t expire_at_ms, int64_t now_ms) noexcept nogil:
        """Whether setting this expiry time now should remove the key instead; never true on a replica."""
        return expire_at_ms <= now_ms and self.policy.expires and not self.policy.imports

    cdef int64_t fields_ms(self, int64_t now_ms) noexcept nogil:
        """The time by which a replica hides expired fields; 0, which hides none, while the primary's commands run."""
        return 0 if self.policy.from_primary else now_ms
