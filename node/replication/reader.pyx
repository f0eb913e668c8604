# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""What a replica does whenever its primary's socket is readable: it runs the requests, and acknowledges them if
asked. They are requests like any others, but in canonical form and without replies.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from cpython.exc cimport PyErr_SetFromErrno
from libc.stdint cimport int64_t
from libc.string cimport memmove

from node.base.clock cimport now_ns
from node.dispatch.call cimport Call
from node.engine.core.buffer cimport append, clear, close, reserve
from node.net.system cimport receive_bytes
from node.resp.request cimport INCOMPLETE, INVALID

from node.replication.refusals import StreamError

cdef enum:
    REQUESTS_BETWEEN_CLOCK_READS = 16
    READ_BYTES = 65536
    LONG_BYTES = 65536


cdef class StreamReader:
    """See node.replication.apply.Applier, which has the methods for all that is unusual.

    `is_awaited`: the primary has asked for our offset, and with `wants_sync` to fsync first. `long_restore` is a
    request that has not run yet, because it can be prepared in slices.
    """

    def __init__(self, Client client not None, Stream stream not None, Policy policy not None, Dispatcher dispatcher not None):
        self.client, self._stream, self._policy, self._dispatcher = client, stream, policy, dispatcher
        self.last_io_ms, self.plain_fd = dispatcher.clients.clock.steady(), -1

    def __dealloc__(self):
        close(&self._received)

    @property
    def read_offset(self):
        """The offset of the last byte received."""
        return self._stream.offset + self._received.size

    def readable(self):
        if self._dispatcher.depth:  # a long script is serving other clients, and must see no change
            return True
        try:
            self._dispatcher.stats.replication_input_bytes += self._receive()
            self.last_io_ms = self._dispatcher.clients.clock.steady()
            if not self.run():
                self.leave_to_task()
            if self.is_awaited:
                self.acknowledge()
        except BlockingIOError:
            pass
        except Exception as failed:  # the follower decides
            self.fail(failed)
        return True

    cdef Py_ssize_t _receive(self) except -1:
        """Returns how many bytes have arrived. Raises OSError, or EOFError at the end of the stream."""
        cdef Py_ssize_t size
        if self.plain_fd < 0:
            size = len(data := self.socket.recv(READ_BYTES))
            self.add(data)
        elif (size := receive_bytes(self.plain_fd, reserve(&self._received, READ_BYTES), READ_BYTES)) < 0:
            PyErr_SetFromErrno(OSError)
        else:
            self._received.size += size
        if not size:
            raise EOFError
        return size

    cpdef add(self, bytes data):
        append(&self._received, PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data))

    cpdef bint run(self) except -1:
        """Runs requests for one slice; False if there may be more. Raises StreamError."""
        cdef Client client = self.client
        cdef Call call = self._dispatcher.enter(client)
        cdef const char* start = self._received.start
        cdef size_t at = self._run_bytes, applied = 0, size = self._received.size
        cdef int64_t end_ns = 0
        cdef int status, count = 0
        refused = None
        self._policy.from_primary = True
        try:
            while at < size and not client.closing:
                if start[at] == c"\n" and not client.parser.scanned:  # some primaries send bare newlines as pings
                    at += 1
                    call._next = call._prefetched
                else:
                    status = call.read_next(self._dispatcher.declared_commands, start + at, size - at)
                    if status == INCOMPLETE and start[at] == c"*":
                        break
                    if status == INVALID:
                        raise StreamError(call.error.start[4:call.error.size].decode("utf-8", "backslashreplace"))
                    if status == INCOMPLETE or call.encoded == NULL:
                        raise StreamError("its commands are not in canonical form")
                    at += call.request_bytes
                    if call.request_bytes > LONG_BYTES and (call.arg_is(0, b"restore") or call.arg_is(0, b"restore-asking")):
                        self.long_restore = call.arguments()
                        return False
                    self._dispatcher.process(call)
                    if call.out_bytes and call.out[0] == c"-":
                        refused = call.argv[0][:call.sizes[0]], call.take_reply()
                        break
                    call.forget_reply()
                if client.transaction is None:
                    applied = at
                count += 1
                if count % REQUESTS_BETWEEN_CLOCK_READS == 0 and at < size:
                    end_ns = end_ns or now_ns() + self.slice_ns
                    if now_ns() > end_ns:
                        return False
        finally:
            self._policy.from_primary, self._run_bytes = False, at
            self._dispatcher.leave(call)
            self._dispatcher.log.drain()
            self._count(applied)
        if refused is None:
            return True
        self._dispatcher.has_run_python = True
        self.finish(*refused)
        return False

    def count_all(self):
        """Counts the requests that have run, unless they have left a transaction open."""
        if self.client.transaction is None:
            self._count(self._run_bytes)

    cdef int _count(self, size_t size) except -1:
        cdef Buffer* received = &self._received
        if not size:
            return 0
        self._stream.relay(received.start[:size])
        self._dispatcher.log.is_dirty = True
        self._run_bytes -= size
        received.size -= size
        memmove(received.start, received.start + size, received.size)
        if not received.size:
            clear(received)
        return 0
