# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""What `node.persistence.aof.writer.AofWriter` does in every turn: it buffers the changes, and appends them."""

from libc.stdint cimport int64_t

from node.base.clock cimport Clock, now_ns

from node.keyspace.changes import ENCODED_MULTI
from node.persistence.aof.appender import AppendError
from node.resp.encode import command


cdef class AofBuffer:
    """A position in the log is a number of runs of commands that were `fed`. `written_fed` is the one up to which
    they are in the file, and `written_offset` the matching replication offset. `unwritten` is left from a failed
    write. The writer keeps the other public attributes up to date, and has the methods for all that is unusual.
    """

    cdef Clock _clock
    cdef object _offset
    cdef list _pending
    cdef int _selected  # the database of the last command; -1: the next one is preceded by SELECT
    cdef int64_t _stamped_s
    cdef readonly int64_t fed
    cdef public int64_t written_fed, written_offset, size_bytes
    cdef public object appender
    cdef public bytes unwritten
    cdef public str write_error, sync_error
    cdef public bint stamps, postpones
    cdef public double sync_due_s  # monotonic time

    def __init__(self, Clock clock not None, offset):
        self._clock, self._offset, self._pending, self._selected = clock, offset, [], -1
        self.unwritten, self.write_error, self.sync_error = b"", "", ""

    def feed(self, int db_index, bytes data not None):
        """A sink of the propagation log."""
        if db_index != self._selected:
            self._selected = db_index
            head = ENCODED_MULTI if data.startswith(ENCODED_MULTI) else b""
            self._pending.append(head + command([b"SELECT", b"%d" % db_index]))
            data = data[len(head):]
        self._pending.append(data)
        self.fed += 1

    def flush(self):
        """Called at the end of every turn, before replies are sent. Does not retry after a write error."""
        if not self._pending:
            return
        if self.write_error or self.sync_error:
            self.cannot_persist()
        if not self.write_error:
            self.write()

    cpdef write(self, bint force=False):
        """Writes the pending data, unless an fsync postpones it; `force` never postpones."""
        cdef int64_t now_s = self._clock.now_ms // 1000
        if self.postpones and not force and self.postpone():
            return
        if self.stamps and self._pending and now_s > self._stamped_s:
            self._stamped_s = now_s
            self._pending.insert(0, b"#TS:%d\r\n" % now_s)
        data = self.unwritten + (self._pending[0] if len(self._pending) == 1 else b"".join(self._pending))
        self._pending.clear()
        try:
            self.appender.append(data)
        except AppendError as failed:
            self.write_failed(failed, data)
            return
        self.unwritten, self.written_fed, self.written_offset = b"", self.fed, self._offset()
        self.size_bytes += len(data)
        if self.write_error:
            self.write_recovered()
        if now_ns() >= self.sync_due_s * 1e9:
            self.sync_if_due()

    def write_out(self):
        """Writes all pending data, even during a sync; returns the error if some remains, else ""."""
        if self._pending or self.unwritten:
            self.write(True)
        return self.write_error if self.unwritten else ""

    def drop_pending(self):
        self._pending.clear()
        self.unwritten, self.write_error = b"", ""

    def begin_file(self):
        """Makes the next write repeat SELECT and the timestamp, since each file needs its own."""
        self._selected, self._stamped_s = -1, 0

    @property
    def has_unwritten(self):
        return bool(self._pending or self.unwritten)

    @property
    def buffer_bytes(self):
        """The number of bytes waiting to be written."""
        return len(self.unwritten) + sum(map(len, self._pending))
