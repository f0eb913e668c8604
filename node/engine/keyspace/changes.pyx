# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The changes to the keyspace that no engine handler made, until `node.dispatch.effects` applies them.

These are keys that expired or were evicted, and the changes of Python code. An engine handler records its own
in its request.
"""

from libc.string cimport memcpy

from node.engine.core.buffer cimport clear as clear_buffer, close, reserve

from node.engine.events import EventClass


cdef class Changes:
    """One per node; empty between commands, and true while it is not.

    `log` has the changes of Python code (`node.keyspace.changes.Change`), of which `expired_logged` are not the
    running command's own. `expired` has the commands that are propagated for those, before the running command,
    and `rewritten` those that are propagated instead of it; None: it is propagated as it was received. While
    there are no `sinks`, nothing is propagated. `total` counts all changes since startup.

    The `notes_` flags ask for the events that only keyspace notifications need; `parts` then has the fields that
    a change affects, by its index in the log. `on_missed` gets the key and database of a read that found nothing.
    The `on_flush` callbacks run before a command flushes databases.
    """

    def __cinit__(self):
        self.log, self.expired, self.parts, self.sinks, self.on_flush = [], [], {}, [], []

    def __dealloc__(self):
        close(&self.removals)

    def __bool__(self):
        return self.removals.size != 0 or len(self.log) != 0

    cdef void removed(self, int db, const char* key, size_t size, uint64_t hashed, int reason) noexcept nogil:
        cdef Removal* removal = <Removal*> reserve(&self.removals, sizeof(Removal) + size + 7)
        removal[0] = Removal(hashed, size, db, reason)
        memcpy(removal + 1, key, size)
        self.removals.size = <const char*> next_removal(removal) - self.removals.start
        self.total += 1

    cpdef clear(self):
        clear_buffer(&self.removals)
        self.rewritten = None
        if self.log:
            self.total += len(self.log)
            self.log.clear()
            self.parts.clear()
            self.expired.clear()
            self.expired_logged = 0

    def fields_expired(self, db_index, bytes key not None, list fields not None, bint was_last):
        """Records that expired hash fields were removed, and with `was_last` the key too.

        One HDEL propagates both, because a replica also removes the key with its last field.
        """
        if self.records_parts:
            self.parts[len(self.log)] = fields
        self.log.append((EventClass.HASH, b"hexpired", key, db_index))
        if was_last:
            self.log.append((EventClass.GENERIC, b"del", key, db_index))
        self.expired_logged += 1 + was_last
        self.expired.append((db_index, [b"HDEL", key, *fields]))
