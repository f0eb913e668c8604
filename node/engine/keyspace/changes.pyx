# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The changes to the keyspace that no engine handler made, until `node.dispatch.effects` applies them.

These are keys and fields that expired or were evicted, and the changes of Python code. An engine handler records
its own in its request.
"""

from libc.string cimport memcpy

from node.base.parallel cimport add_count
from node.engine.core.buffer cimport close, reserve
from node.engine.core.table cimport hash_of
from node.engine.keyspace.removals cimport clear_removals


cdef class Changes:
    """The pending changes to the keyspace. It is empty between commands, and true while it is not.

    `log` has the changes of Python code (`node.dataset.changes.Change`), of which `expired_logged` are not the
    running command's own. `expired` has the commands that are propagated for those, before the running command,
    and `rewritten` those that are propagated instead of it; None: it is propagated as it was received. While
    there are no `sinks`, nothing is propagated. `total` counts all changes since startup.

    The `records_` flags ask for the events that only keyspace notifications need. The `on_flush`
    callbacks run before a command flushes databases.
    """

    def __cinit__(self):
        self.log, self.expired, self.sinks, self.on_flush = [], [], [], []

    def __dealloc__(self):
        for number in range(THREADS_MAX):
            clear_removals(&self._removals[number])
            close(&self._removals[number])

    def __bool__(self):
        return self.removals().size != 0 or len(self.log) != 0

    cdef void removed(self, int db, const char* key, size_t size, uint64_t hashed, int reason) noexcept nogil:
        cdef Buffer* removals = self.removals()
        cdef Removal* removal = <Removal*> reserve(removals, sizeof(Removal) + size + 7)
        removal[0] = Removal(hashed, size, db, reason)
        memcpy(removal + 1, key, size)
        removals.size = <const char*> next_removal(removal) - removals.start
        add_count(&self.total, reason != MISSED and reason != FIELD)

    def missed(self, int db, bytes key not None):
        """Records that a read has found no such key."""
        if self.records_missed:
            self.removed(db, key, len(key), hash_of(key, len(key)), MISSED)

    cpdef clear(self):
        clear_removals(self.removals())
        self.rewritten = None
        if self.log:
            self.total += len(self.log)
            self.log.clear()
            self.expired.clear()
            self.expired_logged = 0
