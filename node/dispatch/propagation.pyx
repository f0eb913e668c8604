# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The one log of commands that the append-only file, the replicas and slot migrations read.

Commands are appended in encoded form, mostly as the client sent them. The readers are the `sinks`, which get
a database index and a run of commands. They get them at the end of a turn, and before any Python handler runs,
so that Python always sees offsets and files that include every change.

Several commands may form one *unit*: a transaction, a script, a command together with the keys that it found
expired. A unit enters the log at its end, wrapped in MULTI and EXEC if it has several commands, so that each
reader gets all or none. A nested unit is part of the outer one.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.string cimport memcpy

from node.dispatch.call cimport append_bulk, append_length
from node.engine.core.buffer cimport append, clear, close as close_buffer

cdef enum:
    DRAIN_BYTES = 65536


cdef struct Entry:  # in a unit, before `count` encoded commands; not aligned
    size_t size
    int db, targets, count


cdef class PropagationLog:
    """`files` are those sinks that write a file. `targets` is where the running unit's further changes go.

    `on_failure` gets an exception of a sink, and does not return: the sink has missed a change.
    """

    def __init__(self, list sinks not None):
        self.sinks, self.files, self.targets = sinks, [], TO_ALL

    def __dealloc__(self):
        close_buffer(&self._pending)
        close_buffer(&self._unit)

    def propagate(self, int db, list argv not None, int targets=TO_ALL):
        """Appends a command for Python code."""
        if self.sinks:
            self.append_list(db, targets, argv)
            self.drain()

    cdef int append_list(self, int db, int targets, list argv) except -1:
        cdef Buffer* buffer = self.open(db, targets, 1)
        cdef bytes argument
        append_length(buffer, c"*", len(argv))
        for argument in argv:
            append_bulk(buffer, PyBytes_AS_STRING(argument), PyBytes_GET_SIZE(argument))
        return self.close()

    cdef Buffer* open(self, int db, int targets, int count) except NULL:
        """The buffer to append `count` encoded commands to, before `close`. Several need a unit."""
        cdef Entry entry = Entry(0, db, targets & self.targets, count)
        if not self.depth:
            return self._pending_for(db, targets)
        self._is_mixed |= entry.targets != TO_ALL
        self._last = self._unit.size
        append(&self._unit, &entry, sizeof(Entry))
        return &self._unit

    cdef int close(self) except -1:
        cdef size_t size
        if self.depth:
            size = self._unit.size - self._last - sizeof(Entry)
            memcpy(self._unit.start + self._last, &size, sizeof(size))
        elif self._pending.size >= DRAIN_BYTES:
            self.drain()
        return 0

    cdef Buffer* _pending_for(self, int db, int targets) except NULL:
        if db != self._pending_db or targets != self._pending_targets:
            self.drain()
            self._pending_db, self._pending_targets = db, targets
        self.is_dirty = True
        return &self._pending

    cpdef int drain(self) except -1:
        """Gives the sinks all that is in the log."""
        cdef int db = self._pending_db, targets = self._pending_targets
        if not self._pending.size:
            return 0
        data = PyBytes_FromStringAndSize(self._pending.start, self._pending.size)
        clear(&self._pending)
        try:
            for sink in self.sinks:
                if targets == TO_ALL or targets == (TO_FILES if sink in self.files else TO_REPLICAS):
                    sink(db, data)
        except Exception as failed:  # the change must not be skipped, whatever the cause
            self.on_failure(failed)
            raise
        return 0

    # Units

    cpdef int end_unit(self) except -1:
        self.depth -= 1
        if self.depth or not self._unit.size:
            return 0
        if self._is_mixed:
            self._commit(TO_FILES)
            self._commit(TO_REPLICAS)
        else:
            self._commit(TO_ALL)
        self.drop_unit()
        return self.close()

    def drop_unit(self):
        """Discards the unit's commands, as when the node exits in the middle of it."""
        clear(&self._unit)
        self._is_mixed = False

    cdef int _commit(self, int targets) except -1:
        """Appends those commands of the unit that have these targets."""
        cdef Entry entry
        cdef Buffer* pending = NULL
        cdef size_t at = 0, count = 0
        while at < self._unit.size and count < 2:
            memcpy(&entry, self._unit.start + at, sizeof(Entry))
            count += entry.count if entry.targets & targets else 0
            at += sizeof(Entry) + entry.size
        at = 0
        while at < self._unit.size:
            memcpy(&entry, self._unit.start + at, sizeof(Entry))
            at += sizeof(Entry) + entry.size
            if not entry.targets & targets:
                continue
            if pending == NULL and count > 1:
                append(self._pending_for(entry.db, targets), b"*1\r\n$5\r\nMULTI\r\n", 15)
            pending = self._pending_for(entry.db, targets)
            append(pending, self._unit.start + at - entry.size, entry.size)
        if count > 1:
            append(pending, b"*1\r\n$4\r\nEXEC\r\n", 14)
        return 0
