# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Finds the boundaries of an AOF's commands with the request parser, without copying their arguments."""

from libc.stdint cimport INT64_MAX, SIZE_MAX
from libc.string cimport memset

from node.engine.core.blob cimport consume, expect_bytes, lend_buffer, release_blob, shared_blob
from node.engine.core.buffer cimport Buffer, append, close
from node.engine.request cimport Request
from node.resp.request cimport COMPLETE, INCOMPLETE, LONG_REQUEST_BYTES, Parser, missing_bytes, parse

cdef enum:
    HEADER_BYTES_MAX = 32


cdef Parser _new_parser():
    cdef Parser parser
    memset(&parser, 0, sizeof(parser))
    parser.max_bulk_bytes, parser.is_trusted, parser.is_peeking = INT64_MAX, True, True
    return parser


cdef class LongCommand:
    """One command in the buffer that collected it, so that its argument can become a value without a copy."""

    def __dealloc__(self):
        if self.blob != NULL:
            release_blob(self.blob)

    def __len__(self):
        return self.size

    def __bytes__(self):
        return self.blob.start[:self.size]


cdef class Framer:
    """Follows the commands of one file. `offset` is that of the first byte that was added and not yet taken.
    `multi_at` is the offset of the open transaction's MULTI, or None.
    """

    cdef Buffer _added
    cdef size_t _taken  # of those bytes
    cdef readonly size_t offset
    cdef Parser _parser
    cdef Request _request
    cdef readonly object multi_at
    cdef readonly bint is_damaged

    def __init__(self, size_t offset):
        self._parser, self._request, self.offset = _new_parser(), Request(), offset

    def __dealloc__(self):
        close(&self._added)

    def add(self, bytes data not None):
        consume(&self._added, self._taken, NULL)
        self._taken = 0
        expect_bytes(&self._added, missing_bytes(&self._parser, self._added.size))
        append(&self._added, <const char*> data, len(data))

    def peek(self, size_t most=SIZE_MAX):
        """The next bytes."""
        most = min(most, self._added.size - self._taken)
        return self._added.start[self._taken:self._taken + most] if most else b""

    cpdef skip(self, size_t size):
        self._taken += size
        self.offset += size

    def take_commands(self):
        """The complete commands that come next, or one `LongCommand`. Sets `is_damaged` if a malformed command follows them."""
        cdef Request request = self._request
        cdef const char* data = self._added.start + self._taken
        cdef size_t at = 0, size = self._added.size - self._taken
        cdef int status
        while at < size and data[at] == c"*" and not self.is_damaged:
            status = parse(&self._parser, request, data + at, size - at)
            if status == INCOMPLETE:
                header = at + self._parser.scanned
                self.is_damaged = size - header >= HEADER_BYTES_MAX and b"\r\n" not in data[header:header + HEADER_BYTES_MAX]
                break
            if status != COMPLETE or not self._parser.is_canonical:
                self.is_damaged = True
                break
            if request.argc == 1 and request.arg_is(0, b"multi" if self.multi_at is None else b"exec"):
                self.multi_at = self.offset + at if self.multi_at is None else None
            if self._parser.length > LONG_REQUEST_BYTES and data + at == self._added.start:
                request.end_args()
                return self._take_long(self._parser.length)
            at += self._parser.length
        request.end_args()
        self.skip(at)
        return data[:at]

    cdef LongCommand _take_long(self, size_t size):
        cdef LongCommand command = LongCommand()
        command.blob, command.size = shared_blob(lend_buffer(&self._added)), size
        consume(&self._added, size, command.blob)
        self.offset += size
        return command


def part_ends(bytes raw not None):
    """Where the header and each argument of the command at the start of `raw` end, as far as they can be parsed.

    The parser does not say where an error is. So it is fed only the bytes that it asks for, and its progress is recorded.
    """
    cdef Parser parser = _new_parser()
    cdef Request request = Request()
    cdef size_t size = 1, end = 0
    cdef int status = INCOMPLETE
    cdef list ends = []
    while status == INCOMPLETE and size <= <size_t> len(raw):
        status = parse(&parser, request, raw, size)
        if status == COMPLETE and request.argc:
            ends.append(parser.length)
        elif parser.scanned > end:
            end = parser.scanned
            ends.append(end)
        elif size - end > HEADER_BYTES_MAX:
            break
        size = max(size + 1, parser.needed)
    return ends
