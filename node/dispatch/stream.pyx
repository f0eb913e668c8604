# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Runs the replication stream from a primary: requests like any others, but in canonical form and without replies."""

from cpython.bytearray cimport PyByteArray_AS_STRING, PyByteArray_GET_SIZE
from libc.stdint cimport int64_t

from node.base.clock cimport now_ns
from node.client.client cimport Client
from node.dispatch.call cimport Call
from node.dispatch.dispatcher cimport Dispatcher
from node.resp.request cimport INCOMPLETE, INVALID

cdef enum:
    REQUESTS_BETWEEN_CLOCK_READS = 16
    LONG_BYTES = 65536

cpdef enum Stop:  # why `run_stream` returned
    STARVED  # no complete request is left
    INTERRUPTED  # time is up, or the link is closing
    FAILED  # the last request got an error
    LONG_RESTORE  # the last request has not run: the caller can prepare it in slices
    MALFORMED


def run_stream(Dispatcher dispatcher not None, Client client not None, bytearray data not None, size_t at, double end_s):
    """Runs the requests from offset `at`. Returns why it stopped, the offset after the last request, the offset
    after the last one that succeeded and left no transaction open (0: none), and a detail: the name and the error
    of a FAILED request, the arguments of a LONG_RESTORE, or what is MALFORMED.
    """
    cdef const char* start = PyByteArray_AS_STRING(data)
    cdef size_t applied = 0, size = PyByteArray_GET_SIZE(data)
    cdef int64_t end_ns = <int64_t> (end_s * 1e9)
    cdef int status, count = 0
    cdef Call call = dispatcher.enter(client)
    try:
        while at < size:
            if start[at] == c"\n" and not client.parser.scanned:  # some primaries send bare newlines as pings
                at += 1
                call._next = call._prefetched
            else:
                status = call.read_next(dispatcher.declared_commands, start + at, size - at)
                if status == INCOMPLETE and start[at] == c"*":
                    break
                if status == INVALID:
                    return MALFORMED, at, applied, call.error.start[4:call.error.size]
                if status == INCOMPLETE or call.encoded == NULL:
                    return MALFORMED, at, applied, b"its commands are not in canonical form"
                at += call.request_bytes
                if call.request_bytes > LONG_BYTES and (call.arg_is(0, b"restore") or call.arg_is(0, b"restore-asking")):
                    return LONG_RESTORE, at, applied, call.arguments()
                dispatcher.process(call)
                if call.out_bytes and call.out[0] == c"-":
                    return FAILED, at, applied, (call.argv[0][:call.sizes[0]], call.take_reply())
                call.forget_reply()
            if client.transaction is None:
                applied = at
            count += 1
            if client.closing or (count % REQUESTS_BETWEEN_CLOCK_READS == 0 and now_ns() > end_ns):
                return INTERRUPTED, at, applied, None
        return STARVED, at, applied, None
    finally:
        dispatcher.leave(call)
        dispatcher.log.drain()
