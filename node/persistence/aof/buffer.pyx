# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""What `node.persistence.aof.writer.AofWriter` does in every turn: it buffers the changes, appends them, and follows their syncs."""

from libc.stdio cimport snprintf
from libc.string cimport memset

from node.base.borrowed cimport bytes_data, bytes_len, has_text
from node.base.clock cimport now_ns
from node.base.parallel cimport Mutex, is_parallel, lock, pthread_mutex_init, resume_node_lock, suspend_node_lock, unlock
from node.client.output cimport move_output, share_output
from node.engine.core.blob cimport Blob
from node.engine.core.spliced cimport Spliced
from node.persistence.aof.syncer cimport Position, Progress


cdef extern from "<pthread.h>" nogil:
    int pthread_mutex_trylock(Mutex* mutex)


cdef double STALL_S = 1.0
cdef double RECOVERY_S = 2.0  # with `everysec`, quick writes come between those that an fsync blocks

cdef Mutex _writer  # held by the worker that appends to the file, which gives up the node's lock meanwhile
cdef bint _is_appending
cdef size_t _appended_bytes  # what that worker has taken from the buffer
pthread_mutex_init(&_writer, NULL)


cdef void _wait_for_writer() noexcept nogil:
    while _is_appending:
        suspend_node_lock()
        lock(&_writer)
        unlock(&_writer)
        resume_node_lock()


cdef class AofBuffer(Sink):
    """Buffers commands for the append-only file.

    A position in the log is a number of runs of commands that were `fed`. `written_fed` is the one up to which they are in the
    file, and `written_offset` the matching offset of the replication `stream`. Up to `synced_fed` they would survive a power
    failure. Up to `kept_fed` they are as safe as appendfsync promises: synced with `always`, else written. No position
    counts while there is a `sync_error`.

    The writer keeps the other public attributes up to date, and has the methods for all that is unusual.
    """

    def __init__(self, Clock clock not None, Sink stream not None, Policy policy not None):
        self._clock, self._stream, self._policy, self.is_file, self.position_prefix = clock, stream, policy, True, b""
        self.write_error = self.sync_error = ""
        self.history = b""
        self.on_synced = []

    def __dealloc__(self):
        move_output(&self._unwritten, NULL, self._unwritten.size)

    cdef int take(self, int db, const Spliced* commands) except -1 nogil:
        cdef int64_t now_s = self._clock.now_ms // 1000
        cdef char[32] stamp
        if self.stamps and now_s > self._stamped_s:
            self._stamped_s = now_s
            self.put(stamp, snprintf(stamp, 32, b"#TS:%lld\r\n", <long long> now_s), NULL)
        if self.is_history_due or not self._policy.is_replica:  # a primary's stream takes these commands after us
            _add_mark(self)
        self.fed += 1
        self._has_news = True
        cdef int64_t start = self.offset
        Sink.take(self, db, commands)
        self._counted_offset += self.offset - start
        return 0

    cdef void put(self, const char* data, size_t size, Blob* blob) noexcept nogil:
        share_output(&self._unwritten, data, size, blob)
        self.offset += size

    def annotate(self, bytes line not None):
        """Adds a line that is written and synced like a change."""
        self.put(line, len(line), NULL)
        self.fed += 1
        self._has_news = True

    def mark(self):
        """Adds a mark if the stream has moved without a change."""
        if _can_mark_end(self) and _add_mark(self):
            self.fed += 1
            self._has_news = True

    def flush(self):
        """Writes what the end of the turn would."""
        self.end_turn()

    cdef int end_turn(self) except -1 nogil:
        """Does not retry after a write error."""
        if is_parallel:
            _wait_for_writer()
        if not self._has_news:
            return 0
        return 0 if has_text(self.write_error) else self._write(False)

    def write(self):
        """Writes the pending data, unless an fsync postpones it."""
        self._write(False)

    cdef int _write(self, bint force) except -1 nogil:
        cdef size_t size
        cdef int64_t fed, offset
        cdef int error
        if is_parallel:
            _wait_for_writer()
        if self.postpones and not force:
            with gil:
                if self.postpone():
                    return 0
        if bytes_len(self.position_prefix) and (self._has_news or self.is_position_due):
            if self.before_position is not None:
                with gil:
                    self.before_position()
            _add_position(self)
        if self._has_news and _can_mark_end(self):
            _add_mark(self)
        self._has_news, fed, offset = False, self.fed, self._stream.offset
        cdef int64_t started_ns = now_ns()
        error = self._append(&size)
        self.size_bytes += size
        if error:
            with gil:
                self.write_failed(error, size)
            return 0
        self.written_fed, self.written_offset = fed, offset
        if has_text(self.write_error):
            with gil:
                self.write_recovered()
        if self.syncs_each_write:
            self.ask_to_sync()
            return 0
        if started_ns >= self.sync_due_s * 1e9:
            with gil:
                if self.sync_if_due():
                    return 0
        self.kept_fed, self._kept_offset = fed, offset
        _count_stall(self, started_ns / 1e9, now_ns() / 1e9)
        return 0

    cdef int _append(self, size_t* written_bytes) noexcept nogil:
        """Returns errno. Other workers may add to the buffer meanwhile."""
        global _is_appending, _appended_bytes
        cdef Output data = self._unwritten
        cdef int error
        memset(&self._unwritten, 0, sizeof(Output))
        written_bytes[0], _is_appending = data.size, True
        _appended_bytes = data.size
        cdef bint must_wait = is_parallel and pthread_mutex_trylock(&_writer) != 0
        suspend_node_lock()
        if must_wait:  # no thread waits for it while it has the node's lock
            lock(&_writer)
        error = self.appender.append(&data)
        resume_node_lock()
        written_bytes[0], _is_appending = written_bytes[0] - data.size, False
        _appended_bytes = 0
        unlock(&_writer)
        if data.size:
            move_output(&self._unwritten, &data, self._unwritten.size)
            self._unwritten = data
        return error

    def write_out(self):
        """Writes all pending data, even during a sync; returns the error if some remains, else ""."""
        return "" if self.write_all() else self.write_error

    cdef bint write_all(self) except -1 nogil:
        """Whether all that was fed so far is in the file."""
        if is_parallel:
            _wait_for_writer()
        if self._unwritten.size or (self.is_position_due and self.appender is not None):
            self._write(True)
        return not self._unwritten.size or not has_text(self.write_error)

    cdef void ask_to_sync(self) noexcept nogil:
        self.syncing = True
        self.syncer.ask(-1 if self.appender is None else self.appender.fd, Position(self.written_fed, self.written_offset))

    def sync_soon(self):
        self.ask_to_sync()

    def readable(self):
        """The event loop calls this after a sync."""
        cdef Progress progress = self.syncer.take_progress()
        self.syncing = progress.is_busy
        if progress.synced.fed > self.synced_fed:
            self.synced_fed, self._synced_offset = progress.synced.fed, progress.synced.offset
        if progress.synced.fed > self.kept_fed:
            self.kept_fed, self._kept_offset = progress.synced.fed, progress.synced.offset
        if progress.error and not self.sync_error:
            self.sync_failed(progress.error)
        if not self.syncs_each_write:
            self.sync_ended()
        elif progress.ended_ns != self._sync_ended_ns:
            self._sync_ended_ns = progress.ended_ns
            _count_stall(self, (progress.ended_ns - progress.took_ns) / 1e9, progress.ended_ns / 1e9)
        self.notify_synced()
        return True

    @property
    def sync_age_s(self):
        """For how long the current sync has been running."""
        cdef int64_t started_ns = self.syncer.progress().started_ns if self.syncing else 0
        return (now_ns() - started_ns) / 1e9 if started_ns else 0

    def skip_to_end(self):
        """Counts all changes so far as synced, because no file is to have them. The stream's offset may have gone back."""
        self.written_fed = self.synced_fed = self.kept_fed = self.fed
        self.written_offset = self._synced_offset = self._kept_offset = self._stream.offset

    cpdef notify_synced(self):
        for callback in tuple(self.on_synced):
            callback()

    cpdef int64_t synced_offset(self):
        """The replication offset up to which all changes would survive a power failure."""
        return self._stream.offset if self.synced_fed == self.fed else self._synced_offset

    cdef int64_t kept_offset(self) noexcept nogil:
        """The one that matches `kept_fed`."""
        if has_text(self.sync_error):
            return -1
        return self._stream.offset if self.kept_fed == self.fed else self._kept_offset

    cpdef int64_t offset_to_acknowledge(self):
        return self._stream.offset if self.ignores_errors and (self.write_error or self.sync_error) else self.kept_offset()

    def drop_pending(self):
        move_output(&self._unwritten, NULL, self._unwritten.size)
        self._has_news, self.write_error = False, ""

    def begin_file(self):
        """Makes the next write repeat SELECT, the timestamp and the history, since each file needs its own."""
        self.selected, self._stamped_s = -1, 0
        self.is_history_due |= bool(self.history)

    @property
    def buffer_bytes(self):
        """The number of bytes waiting to be written."""
        return self._unwritten.size + _appended_bytes


cdef void _count_stall(AofBuffer buffer, double started_s, double ended_s) noexcept nogil:
    if ended_s - started_s >= STALL_S:
        buffer.stalls, buffer.last_stall_s = buffer.stalls + 1, ended_s
    elif buffer.syncs_each_write or ended_s - buffer.last_stall_s > RECOVERY_S:
        buffer.stalls = 0


cdef inline bint _can_mark_end(AofBuffer buffer) noexcept nogil:
    """Not while a replica applies commands, since its offset lags behind them."""
    return bytes_len(buffer.history) and not (buffer._policy.is_replica and buffer._policy.from_primary)


cdef bint _add_mark(AofBuffer buffer) noexcept nogil:
    """Adds one unless the file already implies the stream's position: see positions.py."""
    cdef char[80] line
    cdef long long offset = buffer._stream.offset
    cdef int size
    if not buffer.is_history_due:
        if buffer._counted_offset == offset or not bytes_len(buffer.history):
            return False
        size = snprintf(line, sizeof(line), b"#AT:%lld\r\n", offset)
    elif bytes_len(buffer.history):
        size = snprintf(line, sizeof(line), b"#AT:%.40s:%lld\r\n", bytes_data(buffer.history), offset)
    else:
        size = snprintf(line, sizeof(line), b"#AT:\r\n")
    buffer.put(line, size, NULL)
    buffer._counted_offset, buffer.is_history_due = offset, False
    return True


cdef void _add_position(AofBuffer buffer) noexcept nogil:
    """While a replica applies commands, its offset lags behind them. So another position must follow before it acknowledges."""
    cdef char[32] digits
    buffer.position_offset = buffer._stream.offset
    buffer.is_position_due = buffer._policy.from_primary
    buffer.fed += not buffer._has_news
    buffer.put(bytes_data(buffer.position_prefix), bytes_len(buffer.position_prefix), NULL)
    buffer.put(digits, snprintf(digits, 32, b"%lld\r\n", <long long> buffer.position_offset), NULL)
