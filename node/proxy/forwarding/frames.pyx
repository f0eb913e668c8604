# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Finds where a *frame* ends: one reply or push, in RESP2 or RESP3. The proxy passes frames on without decoding them.

Source: the RESP specification.
"""

from libc.stdint cimport INT32_MAX, int64_t
from libc.string cimport memchr

from node.engine.core.numbers cimport parse_integer

TOO_LARGE = b"-OOM the command was executed, but its reply is too large\r\n"


cdef size_t scan(Scanner* scanner, const char* data, size_t size) noexcept nogil:
    """Continues a frame, or begins one. Returns the bytes consumed: up to its end, or else all but an incomplete line."""
    cdef size_t at = 0, portion
    cdef const char* end
    cdef int64_t count, line_bytes
    if not is_inside(scanner):
        scanner.values = 1
    while True:
        portion = min(scanner.bulk_bytes, size - at)
        scanner.bulk_bytes -= portion
        at += portion
        if scanner.bulk_bytes or not scanner.values or (end := <const char*> memchr(data + at, c"\n", size - at)) == NULL:
            return at
        scanner.values -= 1
        if data[at] in b"$=!*~>%|" and (line_bytes := end - data - at) > 2:
            if not parse_integer(data + at + 1, line_bytes - 2, &count) or count < 0:
                pass  # a null
            elif data[at] in b"$=!":
                scanner.bulk_bytes = <size_t> count + 2
            else:
                scanner.values += min(count, INT32_MAX) * (2 if data[at] in b"%|" else 1) + (data[at] == c"|")
        at = end + 1 - data


cpdef list split(bytes data):
    """The frames of which `data` consists."""
    cdef Scanner scanner = Scanner(0, 0)
    cdef size_t at = 0, size
    cdef list frames = []
    cdef const char* start = data
    while (size := scan(&scanner, start + at, len(data) - at)):
        frames.append(start[at:at + size])
        at += size
    return frames


def elements(bytes frame not None):
    """The frames inside an array, set, map or push."""
    return split(frame[frame.index(b"\n") + 1:])


def text(bytes frame not None):
    """The content of a bulk or verbatim string."""
    return frame[frame.index(b"\n") + (5 if frame.startswith(b"=") else 1):len(frame) - 2]
