"""See request.pyx."""

from libc.stdint cimport int64_t

from node.engine.request cimport Request

cdef enum:
    INCOMPLETE = 0
    COMPLETE = 1
    INVALID = 2  # the request's `error` says why

    LONG_REQUEST_BYTES = 1 << 20
    FEW_ARGUMENTS = 8


cdef struct Parser:
    int64_t max_bulk_bytes
    bint is_trusted  # the client has authenticated; until then its requests must be small
    bint is_peeking  # an incomplete request is not waited for
    # After COMPLETE
    size_t length  # of the request in the input
    bint is_canonical  # these bytes are what encoding the arguments would give
    # After INCOMPLETE, relative to the start of the request
    size_t needed  # the input is of no use until it has this size
    size_t scanned  # where the first incomplete argument starts; 0: not known yet
    int64_t remaining  # arguments from there on


cdef inline bint is_ending(const Parser* parser) noexcept nogil:
    """After INCOMPLETE: whether the request is long, and lacks only a few arguments."""
    return parser.needed > LONG_REQUEST_BYTES and parser.remaining <= FEW_ARGUMENTS


cdef inline bint completes_long_request(const Parser* parser, size_t size) noexcept nogil:
    """After INCOMPLETE: whether input of this size may complete such a request."""
    return is_ending(parser) and size >= parser.needed


cdef inline size_t missing_bytes(const Parser* parser, size_t size) noexcept nogil:
    """After INCOMPLETE: how much more a request of which `size` bytes have arrived needs at least."""
    return parser.needed - min(parser.needed, size)


cdef int parse(Parser* parser, Request request, const char* data, size_t size) except -1 nogil
cdef void parse_encoded(Request request, const char* data, size_t* length) noexcept nogil
