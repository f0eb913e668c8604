# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""A defragmentation cycle's walk over all keys. `node.memory.defrag` decides when it runs.

The walk offers every block to the allocator, which moves those in sparse pages (core/memory.pyx). A step looks at one block or
a few, also inside a big value, so the walk can stop at any time. Commands run between its slices, so it keeps positions and
no pointers. A change may make it miss a block or see one twice, which is harmless.

A big value with another owner is skipped: a migration, a search thread or Python code may point into it.
"""

from libc.stdint cimport int64_t, uint64_t
from libc.string cimport memset

from node.base.clock cimport now_ns
from node.engine.core.arena cimport reopen_segment
from node.engine.core.memory cimport Progress, begin_moving, moves
from node.engine.core.records cimport big_value, is_big, key_bytes, key_of
from node.engine.core.table cimport Table, defragment_entry, defragment_table, find_hashed, hash_of, next_entry_to_move, record_at
from node.engine.core.values cimport Value
from node.engine.keyspace.database cimport Keyspace
from node.engine.keyspace.field_expiry cimport FieldExpiries
from node.engine.keyspace.key_expiry cimport KeyExpiries
from node.engine.keyspace.slots cimport SLOTS, table_at

cdef enum:
    UNTIMED_STEPS = 16  # the clock is read after this many steps that move nothing


cdef class DefragCycle:
    """One cycle. With `moves_all`, every block is moved. The counters are those of the last `run`."""

    cdef list _databases
    cdef Py_ssize_t _db
    cdef int _slot  # SLOTS: the index of hashes whose fields expire
    cdef Progress _in_table, _in_value
    cdef bint _is_in_value
    cdef uint64_t _hashed  # of the key whose value is being walked
    cdef bint _has_moved_key  # or a part of its value
    cdef readonly size_t hits, misses, key_hits, key_misses

    def __init__(self, list databases not None, bint moves_all):
        self._databases = databases
        begin_moving(moves_all)

    def skip_rest(self):
        """Leaves out the remaining keys. The walk must still be run to its end."""
        self._db = len(self._databases)

    def run(self, int64_t slice_us):
        """Works for about `slice_us` microseconds; returns whether anything is left."""
        cdef int64_t end_ns = now_ns() + 1000 * slice_us
        cdef bint goes_on = True
        moves.hits = moves.misses = self.key_hits = self.key_misses = 0
        while goes_on:
            if self._db < len(self._databases):
                self._some_steps(self._databases[self._db])
            else:
                goes_on = reopen_segment()
            if now_ns() >= end_ns:
                break
        self.hits, self.misses = moves.hits, moves.misses
        return goes_on

    cdef void _some_steps(self, Keyspace database) noexcept:
        cdef size_t hits = moves.hits
        cdef int _
        for _ in range(UNTIMED_STEPS):
            if self._is_in_value:
                self._step_in_value(table_at(database.slots, self._slot))
            elif self._slot < SLOTS:
                if not self._step_in_slot(database):
                    return
            elif not defragment_table((<FieldExpiries> database.field_expiries).at.data, &self._in_table):
                memset(&self._in_table, 0, sizeof(Progress))
                self._db, self._slot = self._db + 1, 0
                return
            if moves.hits != hits:
                return

    cdef bint _step_in_slot(self, Keyspace database) noexcept:
        """Moves on to the next key; False if that ended the slot."""
        cdef Table* table = table_at(database.slots, self._slot)
        cdef uint64_t* entry = NULL if table == NULL else next_entry_to_move(table, &self._in_table)
        cdef const char* record
        if entry == NULL:
            (<KeyExpiries> database.expiries).defragment(self._slot)
            memset(&self._in_table, 0, sizeof(Progress))
            self._slot += 1
            while self._slot < SLOTS and table_at(database.slots, self._slot) == NULL:
                self._slot += 1
            return False
        self._has_moved_key = defragment_entry(entry)
        record = record_at(entry)
        if _can_move_value(record):
            self._is_in_value, self._hashed = True, hash_of(key_of(record), key_bytes(record))
            memset(&self._in_value, 0, sizeof(Progress))
        else:
            self._end_key()
        return True

    cdef void _step_in_value(self, const Table* table) noexcept:
        """Continues to defragment a big value. The key may have another value by now, or none."""
        cdef const char* record = NULL if table == NULL else find_hashed(table, self._hashed)
        cdef size_t hits = moves.hits
        cdef bint goes_on = record != NULL and _can_move_value(record)
        if goes_on:
            goes_on = big_value(record).type.defragment(big_value(record), &self._in_value)
        self._has_moved_key |= moves.hits != hits
        if not goes_on:
            self._end_key()

    cdef void _end_key(self) noexcept:
        self._is_in_value = False
        self.key_hits += self._has_moved_key
        self.key_misses += not self._has_moved_key


cdef inline bint _can_move_value(const char* record) noexcept nogil:
    cdef const Value* value = big_value(record) if is_big(record) else NULL
    return value != NULL and value.owners == 1 and value.type.defragment != NULL
