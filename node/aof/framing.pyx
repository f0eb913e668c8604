# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Finds the boundaries of an AOF's commands with the request parser, without copying their arguments."""

from cpython.bytearray cimport PyByteArray_AS_STRING
from libc.string cimport memset

from node.engine.request cimport Request
from node.resp.request cimport COMPLETE, INCOMPLETE, Parser, parse

BULK_BYTES_MAX = 4 << 30  # larger than any argument that redis-server's proto-max-bulk-len allows

cdef enum:
    HEADER_BYTES_MAX = 32


cdef Parser _new_parser():
    cdef Parser parser
    memset(&parser, 0, sizeof(parser))
    parser.max_bulk_bytes, parser.is_trusted, parser.is_peeking = BULK_BYTES_MAX, True, True
    return parser


cdef class Framer:
    """Follows the commands of one file. `multi_at` is the file offset of the open transaction's MULTI, or None."""

    cdef Parser _parser
    cdef Request _request
    cdef readonly object multi_at
    cdef readonly bint is_damaged

    def __init__(self):
        self._parser, self._request = _new_parser(), Request()

    def complete_commands(self, bytearray raw not None, size_t offset):
        """The complete commands at the start of `raw`, which is at `offset` in the file. The next call must start
        after them. Sets `is_damaged` if a malformed command follows them.
        """
        cdef Request request = self._request
        cdef const char* data = PyByteArray_AS_STRING(raw)
        cdef size_t at = 0, size = len(raw)
        cdef int status
        while at < size and data[at] == c"*" and not self.is_damaged:
            status = parse(&self._parser, request, data + at, size - at)
            if status == INCOMPLETE:
                header = at + self._parser.scanned
                self.is_damaged = size - header >= HEADER_BYTES_MAX and raw.find(b"\r\n", header, header + HEADER_BYTES_MAX) < 0
                break
            if status != COMPLETE or not self._parser.is_canonical:
                self.is_damaged = True
                break
            if request.argc == 1 and request.arg_is(0, b"multi" if self.multi_at is None else b"exec"):
                self.multi_at = offset + at if self.multi_at is None else None
            at += self._parser.length
        request.end_args()
        return data[:at]


def part_ends(bytearray raw not None):
    """Where the header and each argument of the command at the start of `raw` end, as far as they can be parsed.

    The parser does not say where an error is. So it is fed only the bytes that it asks for, and its progress is recorded.
    """
    cdef Parser parser = _new_parser()
    cdef Request request = Request()
    cdef size_t size = 1, end = 0
    cdef int status = INCOMPLETE
    cdef list ends = []
    while status == INCOMPLETE and size <= <size_t> len(raw):
        status = parse(&parser, request, PyByteArray_AS_STRING(raw), size)
        if status == COMPLETE and request.argc:
            ends.append(parser.length)
        elif parser.scanned > end:
            end = parser.scanned
            ends.append(end)
        elif size - end > HEADER_BYTES_MAX:
            break
        size = max(size + 1, parser.needed)
    return ends
