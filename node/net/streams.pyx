# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Many connections on one socket. The socket is a *trunk*, and each connection on it is a *stream*.

A stream takes the place of a client's socket, and behaves like one: the event loop is told while it has input, reads from
it, and flushes to it. A flush only moves output to the trunk, so a turn's output of all streams leaves in one system call.
Reading a trunk only sorts its input and runs no command. So the trunk can be read during a long script of any stream.

A frame begins with three big-endian 32-bit words: the stream's index, its serial number, and the kind (8 bits) with a value.

    OPEN    that many bytes follow, for `on_open`. Only the side that has connected sends it, and awaits no answer.
    DATA    that many bytes follow
    CREDIT  the receiver may send that many more bytes. Each end begins with WINDOW_BYTES.
    END     no more data follows
    CLOSE   the sender has forgotten the stream; the value is a `CloseCode`
    SIGNAL  a notice for `on_signal` that does not wait behind the stream's data.

An index is reused at once. The serial number identifies frames for its former stream, which are dropped.

With worker threads, a stream's client belongs to the trunk's worker. All of this module needs the node's lock.
"""

cimport cython
from cpython.object cimport PyObject
from libc.errno cimport EAGAIN, errno
from libc.string cimport memcpy

from node.base.borrowed cimport list_item, list_len
from node.base.parallel cimport is_parallel
from node.client.client cimport MUTED, READABLE, WRITABLE
from node.client.output cimport append_output, iovec, move_output, view_output
from node.client.queue cimport enqueue
from node.net.system cimport EPOLLIN, EPOLLRDHUP
from node.resp.request cimport missing_bytes


cdef extern from "<arpa/inet.h>" nogil:
    uint32_t htonl(uint32_t value)
    uint32_t ntohl(uint32_t value)

cdef enum:
    OPEN, DATA, CREDIT, END, CLOSE, SIGNAL

cdef enum:
    HEADER_BYTES = 12
    VALUE_BITS = 24
    DIRECT_BYTES_MIN = 4096
    WINDOW_BYTES = 1 << 19


@cython.final
cdef class Stream:
    """One end of a stream. `close_code` is the one to send, or the one that has been received.

    `on_signal` gets the stream's client, and must run no command.
    """

    def __cinit__(self):
        self._credit = WINDOW_BYTES

    def __dealloc__(self):
        move_output(&self._inbox, NULL, self._inbox.size)

    @staticmethod
    def pair():
        """Both ends of a stream within this process."""
        cdef Stream one = Stream(), other = Stream()
        one._peer, other._peer = other, one
        return one, other

    cdef uint32_t events(self) noexcept nogil:
        """What epoll would report about the input of a socket."""
        if self.client is None or self.client.events & MUTED or self.client.close_reason is not None:
            return 0
        if self.client.events & READABLE:
            return EPOLLIN if self._inbox.size or self._has_input_ended else 0
        return EPOLLRDHUP if self._has_input_ended else 0

    cdef void notify(self) noexcept nogil:
        """Has the event loop serve the client if there are events."""
        if not self.is_queued and self.events():
            self.is_queued = True
            enqueue(&self.client.worker.with_input, <void*> self.client)
            _wake(self.client)

    cdef int _take_data(self, const char* data, size_t size) except -1 nogil:
        """The middle of a long string completes no request or reply, so it can bypass the inbox."""
        cdef size_t direct = 0
        if size >= DIRECT_BYTES_MIN and not (self._inbox.size or self.client.depth or self.client.closing):
            input = &self.client.input
            if self.bulk_bytes and not input.size:
                direct = self.client.take_replies(data, min(size, self.bulk_bytes - 1))
            elif input.size and self.client.block == NULL and missing_bytes(&self.client.parser, input.size):
                direct = min(size, missing_bytes(&self.client.parser, input.size) - 1, input.capacity - input.size)
                memcpy(input.start + input.size, data, direct)
                input.size += direct
            self._owed += direct
            self._grant()
        append_output(&self._inbox, data + direct, size - direct)
        self.notify()
        return 0

    cdef ssize_t receive(self, char* data, size_t size) noexcept nogil:
        """Has the result of `recv`."""
        cdef size_t got = 0, portion
        cdef iovec part
        if not self._inbox.size and not self._has_input_ended:
            (&errno)[0] = EAGAIN
            return -1
        while got < size and view_output(&self._inbox, 0, &part, 1):
            portion = min(part.iov_len, size - got)
            memcpy(data + got, part.iov_base, portion)
            move_output(&self._inbox, NULL, portion)
            got += portion
        self._owed += got
        self._grant()
        return got

    cdef void pause(self, bint is_paused) noexcept nogil:
        """Withholds credit, so that at most a window of input still arrives; or grants it again."""
        self._is_paused = is_paused
        self._grant()

    cdef void _grant(self) noexcept nogil:
        if self._owed >= WINDOW_BYTES // 2 and not self._is_paused:
            self._send_control(CREDIT, self._owed)
            self._owed = 0

    cdef void flush(self) noexcept nogil:
        """Takes as much of the client's output as there is credit for. Output that nobody can read is dropped."""
        cdef Output* output = &self.client.output
        cdef size_t size = min(output.size, self._credit)
        self._credit -= size
        if self._has_output_ended:
            move_output(output, NULL, output.size)
        elif size and self._peer is not None:
            move_output(output, &self._peer._inbox, size)
            self._peer.notify()
        elif size:
            self.trunk._write_header(self, DATA, size)
            move_output(output, &self.trunk.output, size)

    cdef int signal(self) except -1 nogil:
        if self._peer is not None:
            return self._peer._take_signal()
        if self.trunk is not None:
            self.trunk._write_header(self, SIGNAL, 0)
        return 0

    cdef int _take_signal(self) except -1 with gil:
        if self.on_signal is not None:
            self.on_signal(self.client)
        return 0

    def shutdown(self):
        """Ends the other end's input, and drops what has not been flushed."""
        self._send_control(END, 0)
        self._has_output_ended = True

    def close(self):
        self.client = self.on_signal = None
        self._send_control(CLOSE, self.close_code)
        self._detach()
        move_output(&self._inbox, NULL, self._inbox.size)

    cdef void _send_control(self, uint32_t kind, uint32_t value) noexcept nogil:
        if self._peer is not None:
            self._peer._take_control(kind, value)
        elif self.trunk is not None:
            self.trunk._write_header(self, kind, value)

    cdef void _take_control(self, uint32_t kind, uint32_t value) noexcept nogil:
        if kind == CREDIT:
            self._credit = min(self._credit + value, <size_t> WINDOW_BYTES)
        else:
            self._has_input_ended = True
            self.notify()
        if self.client is not None and self.client.events & WRITABLE:
            self.client.schedule()
            _wake(self.client)
        if kind == CLOSE:
            self.close_code = value
            self._detach()

    cdef void _detach(self) noexcept with gil:
        cdef Trunk trunk = self.trunk
        self.trunk, self._peer, self._has_output_ended = None, None, True
        if trunk is not None:
            if trunk.on_open is None:
                trunk._free_indexes.append(self._index)
            trunk._streams[self._index] = None


@cython.final
cdef class Trunk(Client):
    """`on_open` is None on the side that has connected. On the other, it gets the trunk, each new stream and the bytes of its
    OPEN, and must attach or close the stream. `challenge` is unique to the trunk, and known to both sides.
    """

    def __cinit__(self):
        self.is_link, self.has_state, self._streams, self._free_indexes = True, True, [], []

    def open(self, bytes introduction not None):
        """A new stream. The trunk must be connected."""
        self._serial += 1
        cdef Stream stream = self._add(self._free_indexes.pop() if self._free_indexes else len(self._streams), self._serial)
        self._write_header(stream, OPEN, len(introduction))
        self.write(introduction, len(introduction))
        return stream

    cdef Stream _add(self, uint32_t index, uint32_t serial):
        cdef Stream stream = Stream()
        stream.trunk, stream._index, stream._serial = self, index, serial
        if index == len(self._streams):
            self._streams.append(None)
        self._streams[index] = stream
        return stream

    cdef void _write_header(self, Stream stream, uint32_t kind, uint32_t value) noexcept nogil:
        cdef uint32_t[3] words
        words[0], words[1], words[2] = htonl(stream._index), htonl(stream._serial), htonl(kind << VALUE_BITS | value)
        append_output(&self.output, <char*> words, HEADER_BYTES)
        if not stream.closes_lazily:
            self.schedule()
            _wake(self)

    cdef size_t take_replies(self, const char* data, size_t size) except? 0 nogil:
        cdef size_t at = 0, portion
        cdef void* stream
        while not self.closing and at + (1 if self._missing else HEADER_BYTES) <= size:
            if self._missing:
                portion = min(self._missing, size - at)
                if (stream := self._addressee()) != NULL:
                    (<Stream> stream)._take_data(data + at, portion)
                self._missing -= portion
                at += portion
                continue
            self._frame = _read_header(data + at)
            stream = self._addressee()
            if self._frame.kind > SIGNAL or self._frame.value > WINDOW_BYTES:
                self._fail()
            elif self._frame.kind == OPEN:
                if at + HEADER_BYTES + self._frame.value > size:
                    break
                self._accept(data + at + HEADER_BYTES)
                at += self._frame.value
            elif self._frame.kind == DATA:
                self._missing = self._frame.value
                if stream != NULL and (<Stream> stream)._inbox.size + (<Stream> stream)._owed + self._missing > WINDOW_BYTES:
                    self._fail()
            elif self._frame.kind == SIGNAL:
                if stream != NULL:
                    (<Stream> stream)._take_signal()
            elif stream != NULL:
                (<Stream> stream)._take_control(self._frame.kind, self._frame.value)
            at += HEADER_BYTES
        return at

    cdef void* _addressee(self) noexcept nogil:
        """The stream of the current frame; NULL if it has been closed."""
        if self._frame.index >= <size_t> list_len(self._streams):
            return NULL
        cdef PyObject* stream = list_item(self._streams, self._frame.index)
        return NULL if stream == <PyObject*> None or (<Stream> stream)._serial != self._frame.serial else <void*> stream

    cdef int _accept(self, const char* data) except -1 with gil:
        cdef Py_ssize_t index = self._frame.index, count = len(self._streams)
        if self.on_open is None or index > count or (index < count and self._streams[index] is not None):
            return self._fail()
        self.on_open(self, self._add(index, self._frame.serial), data[:self._frame.value])
        return 0

    cdef int _fail(self) except -1 with gil:
        self.close("the other node has sent an invalid frame")
        return 0

    cdef int end_streams(self) except -1:
        """For a trunk that has been closed. Its streams can still read what has arrived."""
        cdef Stream stream
        for stream in self._streams:
            if stream is not None:
                stream._take_control(CLOSE, NORMAL)
        return 0


def note_over_limit(Client client not None):
    """Call before closing a client for the size of its buffers. If it has a stream, the other end is told why."""
    if client.has_stream:
        (<Stream> client.socket).close_code = OVER_LIMIT


cdef inline Header _read_header(const char* data) noexcept nogil:
    cdef uint32_t[3] words
    memcpy(words, data, HEADER_BYTES)
    return Header(ntohl(words[0]), ntohl(words[1]), ntohl(words[2]) >> VALUE_BITS, ntohl(words[2]) & ((1 << VALUE_BITS) - 1))


cdef inline void _wake(Client client) noexcept nogil:
    if is_parallel:
        client.alert_worker()
    elif client.main_loop.is_parked:
        client.main_loop.wake()
