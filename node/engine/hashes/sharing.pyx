# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Offers templates to all plain hashes of a database. `node.memory.eviction` tries that before a loaded node evicts.

Whether a hash that is built field by field finds its template depends on timing, so a replayed AOF can leave it plain.
"""

from libc.stdint cimport uint64_t

from node.engine.core.items cimport read_item, skip_item
from node.engine.core.name_lists cimport NAMES_MAX
from node.engine.core.records cimport value_of
from node.engine.core.table cimport Table, following, record_at
from node.engine.core.templates cimport LOADED_KEY, Fingerprint, Template, add_name, find_template, template_for
from node.engine.hashes.packed cimport PLAIN_HEAD_BYTES, packed_count
from node.engine.hashes.restored cimport is_plain_hash, take_template
from node.engine.keyspace.database cimport Keyspace
from node.engine.keyspace.slots cimport SLOTS, table_at

cdef enum:
    SLICE_KEYS = 8192
    HASH_WEIGHT = 32  # a plain hash counts as so many keys


cdef class SharingWalk:
    """Commands run between its slices, so it keeps positions and no pointers. The thread must run alone."""

    cdef Keyspace _db
    cdef int _slot
    cdef size_t _bucket, _position

    def __init__(self, Keyspace db not None):
        self._db = db

    def run(self):
        """Works for a slice; returns whether anything is left."""
        cdef size_t work = 0
        cdef Table* table
        cdef const char* record
        while self._slot < SLOTS and work < SLICE_KEYS:
            table = table_at(self._db.slots, self._slot)
            record = NULL if table == NULL or not table.count else following(table, &self._bucket, &self._position)
            if record == NULL:
                self._slot, self._bucket, self._position = self._slot + 1, 0, 0
            elif is_plain_hash(record):
                _offer(&table.directory[self._bucket].entries[self._position - 1])
                work += HASH_WEIGHT
            else:
                work += 1
        return self._slot < SLOTS


cdef void _offer(uint64_t* entry) noexcept nogil:
    cdef const char* pairs = value_of(record_at(entry)) + PLAIN_HEAD_BYTES
    cdef const char* item = pairs
    cdef const char* name
    cdef size_t size, count = packed_count(value_of(record_at(entry)))
    cdef Fingerprint fingerprint = Fingerprint(0, 0)
    cdef bint is_unseen
    if count > NAMES_MAX:
        return
    for _ in range(count):
        item = skip_item(read_item(item, &name, &size))
        add_name(&fingerprint, name, size)
    cdef const Template* shared = find_template(fingerprint.sum)
    if shared != NULL or (shared := template_for(fingerprint, pairs, count, LOADED_KEY, &is_unseen)) != NULL:
        take_template(entry, shared)
