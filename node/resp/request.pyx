# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The request parser: RESP arrays of bulk strings, and inline commands, with Redis's limits and errors.

Arguments are not copied: they point into the input. So the caller keeps an incomplete request in one piece,
and passes it again when more has arrived. The parser remembers how far it got, so that a long request is
scanned once while it arrives and once more when it is complete.

Source: the RESP specification, "Sending commands to a Redis server" and "Inline commands".
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport INT32_MAX, INT64_MAX
from libc.string cimport memchr, memmove, strlen

from node.base.free_memory cimport can_allocate
from node.engine.core.buffer cimport Buffer, append, clear, close
from node.engine.core.numbers cimport parse_integer

from node.base.tokens import split_args

cdef enum:
    LINE_BYTES_MAX = 65536  # of an inline request or a header
    UNTRUSTED_ARGUMENTS_MAX = 10
    UNTRUSTED_BULK_BYTES_MAX = 16384
    LARGE_BULK_BYTES = 1 << 20
    ARGUMENT_BYTES_MIN = 6  # an empty bulk string

cdef const char* _SPEAKS_TLS = b"this port does not speak TLS"
SPEAKS_TLS = _SPEAKS_TLS


cdef int parse(Parser* parser, Request request, const char* data, size_t size) except -1 nogil:
    """Sets the arguments of `request` from the start of `data`, which is not empty. An empty request has none."""
    cdef size_t at = 0
    cdef int64_t count = 0
    cdef int status
    if data[0] != c"*":
        return _parse_inline(parser, request, data, size)
    if parser.scanned:
        if size < parser.needed:
            return INCOMPLETE
        status = _parse_arguments(parser, request, data, size, parser.scanned, parser.remaining, False)
        if status != COMPLETE:
            return status
    status = _parse_header(data, size, &at, &count)
    if status == INCOMPLETE:
        return INCOMPLETE if size <= LINE_BYTES_MAX else _fail(request, b"too big mbulk count string")
    if status == INVALID or count > INT32_MAX:
        return _fail(request, b"invalid multibulk length")
    if count > UNTRUSTED_ARGUMENTS_MAX and not parser.is_trusted:
        return _fail(request, b"unauthenticated multibulk length")
    request.begin_args(<int> max(0, min(count, <int64_t> (size // ARGUMENT_BYTES_MIN))))
    return _parse_arguments(parser, request, data, size, at, count, True)


cdef inline int _parse_arguments(
    Parser* parser, Request request, const char* data, size_t size, size_t at, int64_t count, bint stores
) except -1 nogil:
    """Reads `count` bulk strings from offset `at`. They become the request's arguments if `stores`."""
    cdef int64_t arg, length = 0
    cdef size_t start
    cdef int status
    cdef bint is_canonical = count > 0
    for arg in range(count):
        start = at
        status = _parse_header(data, size, &at, &length)
        if status == INCOMPLETE:
            if size - start > LINE_BYTES_MAX:
                return _fail(request, b"too big bulk count string")
            return _wait(parser, start, count - arg, size + 1)
        if data[start] != c"$":
            _fail(request, b"expected '$', got '")
            append(&request.error, data + start, 1)
            append(&request.error, b"'", 1)
            return INVALID
        if status == INVALID or not 0 <= length <= parser.max_bulk_bytes:
            return _fail(request, b"invalid bulk length")
        if length > UNTRUSTED_BULK_BYTES_MAX and not parser.is_trusted:
            return _fail(request, b"unauthenticated bulk length")
        if <size_t> length + 2 > size - at:
            # The argument is held twice when it is stored.
            if length >= LARGE_BULK_BYTES and not parser.is_peeking and not can_allocate(2 * <size_t> length):
                return _fail(request, b"not enough memory for an argument of this length")
            return _wait(parser, start, count - arg, at + length + 2)
        if stores:
            request.argv[arg], request.sizes[arg] = data + at, length
        at += length + 2
        is_canonical &= data[at - 2] == c"\r" and data[at - 1] == c"\n"  # as in Redis, any two bytes will do
    parser.length, parser.is_canonical, parser.scanned, parser.needed = at, is_canonical, 0, 0
    return COMPLETE


cdef inline int _wait(Parser* parser, size_t scanned, int64_t remaining, size_t needed) noexcept nogil:
    parser.scanned, parser.remaining, parser.needed = scanned, remaining, needed
    return INCOMPLETE


cdef inline int _parse_header(const char* data, size_t size, size_t* at, int64_t* number) noexcept nogil:
    """Reads the line at offset `at`, a type byte and a number, and advances past it."""
    cdef const unsigned char* line = <const unsigned char*> data + at[0]
    if size - at[0] > 4 and c"1" <= line[1] <= c"9":  # most numbers have one or two digits
        if line[2] == c"\r" and line[3] == c"\n":
            at[0], number[0] = at[0] + 4, line[1] - c"0"
            return COMPLETE
        if c"0" <= line[2] <= c"9" and line[3] == c"\r" and line[4] == c"\n":
            at[0], number[0] = at[0] + 5, 10 * (line[1] - c"0") + line[2] - c"0"
            return COMPLETE
    cdef size_t start = at[0] + 1, end = start
    cdef int64_t value = 0
    while end < size and end - start < 10 and c"0" <= data[end] <= c"9":
        value = value * 10 + data[end] - c"0"
        end += 1
    cdef size_t digits_end = end
    while end + 1 < size and not (data[end] == c"\r" and data[end + 1] == c"\n"):
        end += 1
    if end + 1 >= size:
        return INCOMPLETE
    at[0], number[0] = end + 2, value
    if end == digits_end and end > start and (data[start] != c"0" or end == start + 1):
        return COMPLETE
    return COMPLETE if parse_integer(data + start, end - start, number) else INVALID


cdef int _parse_inline(Parser* parser, Request request, const char* data, size_t size) except -1 nogil:
    cdef const char* line_end = <const char*> memchr(data, c"\n", min(size, <size_t> LINE_BYTES_MAX + 1))
    cdef size_t at, start = 0, end
    cdef int count = 0
    if size > 1 and data[0] == 0x16 and data[1] == 0x03:  # a TLS record's type and version
        return _fail(request, _SPEAKS_TLS)
    if line_end == NULL:
        return INCOMPLETE if size <= LINE_BYTES_MAX else _fail(request, b"too big inline request")
    end = line_end - data
    parser.length, parser.is_canonical = end + 1, False
    if end and data[end - 1] == c"\r":
        end -= 1
    request.begin_args(end // 2 + 1)
    for at in range(end + 1):
        if at == end or data[at] == c" ":
            if at > start:
                request.argv[count], request.sizes[count] = data + start, at - start
                count += 1
            start = at + 1
        elif <unsigned char> data[at] < c" " or data[at] == c'"' or data[at] == c"'":
            return _unquote(request, data, end)
    request.argc = count
    return COMPLETE


cdef int _unquote(Request request, const char* line, size_t size) except -1 with gil:
    arguments = split_args(line[:size])
    if arguments is None:
        return _fail(request, b"unbalanced quotes in request")
    request.set_args(arguments)
    return COMPLETE


cdef int _fail(Request request, const char* why) noexcept nogil:
    request.error.size = 0
    request.reply_error(b"ERR Protocol error: ")
    append(&request.error, why, strlen(why))
    return INVALID


cdef void parse_encoded(Request request, const char* data, size_t* length) noexcept nogil:
    """Like `parse`, for a request that this node has encoded. `length` is that of `data`, then of the request."""
    cdef Parser parser
    parser.max_bulk_bytes, parser.is_trusted, parser.is_peeking, parser.scanned = INT64_MAX, True, True, 0
    parse(&parser, request, data, length[0])
    length[0] = parser.length


cdef class RequestParser:
    """Parses a stream of requests into lists of `bytes`.

    After a protocol error, `error` holds its text (without `ERR`), and nothing more may be fed.
    """

    cdef Parser _parser
    cdef Buffer _input
    cdef Request _request
    cdef readonly bytes error

    def __init__(self, int64_t max_bulk_bytes=INT64_MAX, bint is_trusted=True):
        self._parser.max_bulk_bytes, self._parser.is_trusted = max_bulk_bytes, is_trusted
        self._request = Request()

    def __dealloc__(self):
        close(&self._input)

    def pending_bytes(self):
        """The buffered bytes of an incomplete request."""
        return self._input.size

    def feed(self, bytes data not None):
        """The requests that `data` completes, in order."""
        cdef Request request = self._request
        cdef list requests = []
        cdef size_t at = 0
        cdef int status = COMPLETE
        append(&self._input, PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data))
        while at < self._input.size and status == COMPLETE:
            status = parse(&self._parser, request, self._input.start + at, self._input.size - at)
            if status == COMPLETE:
                at += self._parser.length
                if request.argc:
                    requests.append(request.arguments())
        if status == INVALID:
            self.error = PyBytes_FromStringAndSize(request.error.start, request.error.size).removeprefix(b"ERR ")
        request.drop_lists()
        if at == self._input.size:
            clear(&self._input)
        elif at:
            self._input.size -= at
            memmove(self._input.start, self._input.start + at, self._input.size)
        return requests
