# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""What a replica does whenever its primary's socket is readable: it runs the requests, and acknowledges them if
asked. They are requests like any others, but in canonical form and without replies.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from cpython.object cimport PyObject
from libc.errno cimport errno
from libc.stdint cimport int64_t
from libc.stdio cimport snprintf
from libc.string cimport strerror

from node.base.borrowed cimport bytes_len, raise_pending
from node.base.clock cimport now_ns
from node.base.state cimport SNAPSHOTTING
from node.client.output cimport iovec
from node.dispatch.snapshot_waits cimport AwaitedKey, find_awaited_key
from node.engine.core.blob cimport consume, expect_bytes, lend_buffer
from node.engine.core.buffer cimport append, close, exempt_buffer, reserve
from node.engine.core.numbers cimport write_integer
from node.engine.core.spliced cimport append_run, clear_spliced, close_spliced, is_empty, run_at, run_count, spliced_bytes
from node.net.system cimport receive_bytes, send_parts
from node.registry.command cimport Command
from node.resp.request cimport COMPLETE, INCOMPLETE, INVALID, completes_long_request, missing_bytes

from node.replication.apply_errors import StreamError

cdef enum:
    REQUESTS_BETWEEN_CLOCK_READS = 16
    READ_BYTES = 65536
    READ_BYTES_MAX = 8388608
    NS_PER_BYTE = 32  # a longer slice reads more at once
    LONG_BYTES = 65536

ctypedef int (*Reading)(StreamReader reader) noexcept nogil  # see `raise_pending`


cdef class StreamReader(CompiledSource):
    """Reads and runs the primary's stream. `node.replication.apply.Applier` handles the unusual cases.

    `is_awaited`: the primary has asked for our offset, and with `wants_sync` to fsync first. `long_restore` is a
    request that has not run yet, because it can be prepared in slices. `key_saved` is None, or the event that the next
    request waits for (`node.dispatch.snapshot_waits`). `is_cleared`: nothing has changed since `may_acknowledge`
    agreed.
    """

    def __init__(
        self, Client client not None, Stream stream not None, AofBuffer file not None, Policy policy not None,
        Dispatcher dispatcher not None,
    ):
        self.client, self._stream, self._policy, self._dispatcher = client, stream, policy, dispatcher
        self._file, self._unsent_ack = file, b""
        self.last_io_ms, self.plain_fd = dispatcher.clients.clock.update_steady(), -1

    def __dealloc__(self):
        close(&self._received)
        close_spliced(&self._set_aside)

    @property
    def read_offset(self):
        """The offset of the last byte received."""
        return self._stream.offset + spliced_bytes(&self._set_aside) + self._received.size

    def readable(self):
        self.read()
        return True

    cdef int read(self) except -1 nogil:
        if self._dispatcher.depth:  # a long script is serving other clients, and must see no change
            return 0
        return self._failed() if (<Reading> StreamReader._read)(self) < 0 else 0

    cdef int _read(self) except -1 nogil:
        self._dispatcher.stats.replication_input_bytes += self._receive()
        self._dispatcher.clients.clock.refresh()  # a lease that these bytes ask for must not outlast `last_io_ms`
        self.last_io_ms = self._dispatcher.clients.clock.steady()
        if not self._run():
            with gil:
                self.leave_to_task()
        if self.is_awaited:
            with gil:
                self.acknowledge()
        return 0

    cdef int _failed(self) except -1 with gil:
        try:
            raise_pending()
        except BlockingIOError:
            pass
        except Exception as failed:  # the follower decides
            self.fail(failed)
        return 0

    cdef ssize_t _receive(self) except -1 nogil:
        """Returns how many bytes have arrived. Raises OSError, or EOFError at the end of the stream."""
        cdef ssize_t size, most = _read_bytes(self)
        cdef int error
        exempt_buffer(&self._received)
        expect_bytes(&self._received, missing_bytes(&self.client.parser, self._received.size - self._run_bytes))
        if self.plain_fd < 0:
            size = self._receive_by_python()
        elif (size := receive_bytes(self.plain_fd, reserve(&self._received, most), most)) < 0:
            error = errno
            with gil:
                raise OSError(error, strerror(error).decode())
        else:
            self._received.size += size
        if not size:
            raise EOFError
        return size

    cdef ssize_t _receive_by_python(self) except -1 with gil:
        self.add(data := self.socket.recv(_read_bytes(self)))
        return len(data)

    def add(self, bytes data not None):
        append(&self._received, PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data))

    def run(self):
        """Runs requests for one slice; False if there may be more. Raises StreamError."""
        return self._run()

    cdef bint _run(self) except -1 nogil:
        cdef PyObject* call = self._dispatcher.enter(self.client)
        cdef size_t applied = 0
        cdef bint is_long = completes_long_request(&self.client.parser, self._received.size - self._run_bytes)
        cdef Blob* blob = lend_buffer(&self._received) if is_long else NULL
        cdef bint is_done
        (<Call> call).source = blob
        self._policy.from_primary = True
        try:
            is_done = self._run_requests(<Call> call, &applied)
        finally:
            self._policy.from_primary = False
            self._dispatcher.leave(<Call> call)
            self._dispatcher.log.drain()
            self._count(applied, blob)
        if self._refused is not None:
            with gil:
                self._dispatcher.call_service(self._judge, ())
        return is_done

    cdef int _run_requests(self, Call call, size_t* applied) except -1 nogil:
        cdef const char* start = self._received.start
        cdef size_t at = self._run_bytes, size = self._received.size
        cdef int64_t end_ns = 0
        cdef int status, count = 0
        while at < size and not self.client.closing:
            if start[at] == c"\n" and not self.client.parser.scanned:  # some primaries send bare newlines as pings
                self._run_bytes = at = at + 1
                call._next = call._prefetched
            else:
                status = call.read_next(self._dispatcher.declared_commands, start + at, size - at)
                if status == INCOMPLETE and start[at] == c"*":
                    break
                if status != COMPLETE or call.encoded == NULL:
                    return self._refuse(call, status)
                if self._dispatcher.checks.state.flags & SNAPSHOTTING and self._awaits_snapshot(call):
                    return False
                self._run_bytes = at = at + call.request_bytes
                if call.request_bytes > LONG_BYTES and (call.arg_is(0, b"restore") or call.arg_is(0, b"restore-asking")):
                    with gil:
                        self.long_restore = call.arguments()
                    return False
                self._dispatcher.process(call)
                if call.out_bytes and call.out[0] == c"-":
                    with gil:
                        self._refused = call.argv[0][:call.sizes[0]], call.take_reply()
                    return False
                call.forget_reply()
            if self.client.transaction == NULL:
                applied[0] = at
            count += 1
            if count % REQUESTS_BETWEEN_CLOCK_READS == 0 and at < size:
                end_ns = end_ns or now_ns() + self.slice_ns
                if now_ns() > end_ns:
                    return False
        return True

    cdef bint _awaits_snapshot(self, Call call) except -1 nogil:
        cdef PyObject* command = self._dispatcher.lookup(call) if call.argc else NULL
        cdef AwaitedKey key
        if command == NULL or not (<Command> command).takes(call.argc):
            return False
        call.prepare(<Command> command)
        if not find_awaited_key(call, &key):
            return False
        with gil:
            self.key_saved = self._dispatcher.checks.deps.snapshot_waits.event_for(<object> key.db, key.name[:key.size])
        return True

    cdef int _refuse(self, Call call, int status) except -1 with gil:
        if status == INVALID:
            raise StreamError(call.error.start[4:call.error.size].decode("utf-8", "backslashreplace"))
        raise StreamError("its commands are not in canonical form")

    def _judge(self):
        refused, self._refused = self._refused, None
        self.finish(*refused)

    def count_all(self):
        """Counts the requests that have run, unless they have left a transaction open."""
        if self.client.transaction == NULL:
            self._count(self._run_bytes, NULL)

    cdef void _count(self, size_t size, Blob* blob) noexcept nogil:
        cdef size_t index
        if size and not is_empty(&self._set_aside):
            for index in range(run_count(&self._set_aside.splices)):
                run = run_at(&self._set_aside, index)
                self._stream.put(run.start, run.size, run.blob)
            clear_spliced(&self._set_aside)
        if size:
            self._stream.put(self._received.start, size, blob)
            self._dispatcher.log.unwritten.is_dirty = True
            self._run_bytes -= size
        if blob != NULL and self.client.transaction != NULL:  # the next buffer would begin with a copy of them
            append_run(&self._set_aside, self._received.start + size, self._run_bytes, blob)
            size, self._run_bytes = size + self._run_bytes, 0
        consume(&self._received, size, blob)

    # Acknowledging

    def synced(self):
        if self.awaits_sync and not self.client.closing:
            self.acknowledge()

    cpdef acknowledge(self):
        """Sends our offset; if that is not possible now, a task tries again."""
        if self.wants_sync:
            self.wants_sync = False
            self._file.hurry()
        if self._dispatcher.depth or not self.send_ack():
            self.acknowledge_soon()

    cpdef bint send_ack(self) except -1:
        cdef char[128] request
        cdef int size
        cdef int64_t offset, synced_offset
        if not (self.is_cleared or self.may_acknowledge()):
            return False
        if self.client.closing or (self._unsent_ack and not self._send()):
            return False
        if self.is_awaited or bytes_len(self._file.position_prefix):  # postponed writes would be left out
            self._file.write_all()
        offset = -1 if self.awaits_files else self._file.offset_to_acknowledge()
        size = snprintf(request, sizeof(request), b"*%d\r\n$8\r\nREPLCONF\r\n", <int> (5 if self.has_file else 3))
        size += _put_offset(request + size, b"$3\r\nACK", offset)
        if self.has_file:
            synced_offset = self._file.synced_offset() if self.has_base else 0
            size += _put_offset(request + size, b"$4\r\nFACK", synced_offset)
            self.awaits_sync = (self.awaits_sync or self.is_awaited) and synced_offset < self._stream.offset
        if self.is_awaited and self._file.syncs_each_write and self._file.syncing and 0 <= offset < self._stream.offset:
            self.is_awaited = False  # the end of the sync has the answer
            return True
        self._unsent_ack, self.is_awaited = request[:size], False
        return self._send()

    cdef bint _send(self) except -1:
        cdef iovec ack = iovec(PyBytes_AS_STRING(self._unsent_ack), PyBytes_GET_SIZE(self._unsent_ack))
        cdef ssize_t sent = -1 if self.plain_fd < 0 else send_parts(self.plain_fd, &ack, 1, False)
        try:
            self._unsent_ack = self._unsent_ack[self.socket.send(self._unsent_ack) if sent < 0 else sent:]
        except BlockingIOError:
            return False
        except OSError:  # reading will find the reason, after all that has arrived
            self._unsent_ack = b""
        return not self._unsent_ack


cdef inline ssize_t _read_bytes(StreamReader reader) noexcept nogil:
    return max(<int64_t> READ_BYTES, min(reader.slice_ns // NS_PER_BYTE, <int64_t> READ_BYTES_MAX))


cdef int _put_offset(char* out, const char* name, int64_t offset) noexcept:
    """Writes two arguments of REPLCONF, in at most 40 bytes; returns how many."""
    cdef char[24] digits
    cdef int size = write_integer(digits, offset)
    return snprintf(out, 40, b"%s\r\n$%d\r\n%.*s\r\n", name, size, size, digits)
