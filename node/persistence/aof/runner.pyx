# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Runs the commands of an AOF straight from its bytes, and drops the replies."""

from libc.stdint cimport INT64_MAX

from node.formats.aof_framing cimport LongCommand
from node.client.client cimport Client
from node.dispatch.call cimport Call
from node.dispatch.dispatcher cimport Dispatcher
from node.engine.core.blob cimport Blob
from node.resp.request cimport COMPLETE


cdef class AofCommandRunner:
    """Skips MULTI and EXEC: the caller passes a transaction only when it is known to be complete."""

    cdef Client _client
    cdef Dispatcher _dispatcher
    cdef bint _in_transaction

    def __init__(self, Client client not None, Dispatcher dispatcher not None):
        self._client, self._dispatcher = client, dispatcher

    def run(self, data not None, size_t at, size_t end, int count):
        """Runs up to `count` commands of `data[at:end]`, which holds only complete ones, and stops after a failure.

        Returns the position of the next command, and the position, name and error of the failed one or None.
        """
        cdef Blob* blob = (<LongCommand> data).blob if isinstance(data, LongCommand) else NULL
        cdef const char* commands = <const char*> data if blob == NULL else blob.start
        cdef Call call = <Call> self._dispatcher.enter(self._client)
        cdef size_t start
        cdef int status
        self._client.parser.max_bulk_bytes, self._client.parser.is_trusted = INT64_MAX, True
        call.source = blob
        try:
            for _ in range(count):
                if at == end:
                    break
                status = call.read_next(self._dispatcher.declared_commands, commands + at, end - at)
                assert status == COMPLETE, "the scanner has parsed it"
                start, at = at, at + call.request_bytes
                if call.argc == 1 and call.arg_is(0, b"exec" if self._in_transaction else b"multi"):
                    self._in_transaction = not self._in_transaction
                    continue
                self._dispatcher.process(call)
                if call.out_bytes and call.out[0] == c"-":
                    return at, (start, call.argv[0][:call.sizes[0]], call.take_reply()[1:].removesuffix(b"\r\n"))
                call.forget_reply()
        finally:
            self._dispatcher.leave(call)
            self._dispatcher.log.drain()
        return at, None
