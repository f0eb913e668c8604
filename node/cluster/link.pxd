"""See link.pyx."""

from libc.stdint cimport int64_t

from node.client.output cimport Output
from node.cluster.receipts cimport Outstanding, Receipts
from node.dispatch.channels cimport Channels
from node.engine.core.buffer cimport Buffer
from node.net.source cimport CompiledSource
from node.net.turns cimport Turns


cdef class Traffic:
    cdef Turns loop
    cdef Channels channels
    cdef Receipts receipts
    cdef readonly int64_t[2] sent, received  # PUBLISH, SPUBLISH
    cdef public size_t send_limit_bytes
    cdef readonly set flagged, heard
    cdef char* _scratch
    cdef Buffer _counts  # for the receipts of the link that is being read


cdef class BusLink(CompiledSource):
    cdef readonly object id, address, reader
    cdef public object socket
    cdef public int events
    cdef public bint is_direct, may_offer_receipts
    cdef readonly bint is_open, has_ended
    cdef readonly Py_ssize_t undelivered
    cdef Traffic _traffic
    cdef int _fd  # -1: only `socket` can read and write
    cdef object _tls_owner
    cdef void* _tls
    # Input
    cdef Buffer _input  # an incomplete frame
    cdef size_t _passing_bytes  # so many of the next bytes are for `reader`
    cdef list _received
    cdef int64_t _heard_ms  # steady time; 0 unless it is in `Traffic.heard`
    # Output
    cdef Output output
    cdef size_t _encrypted_bytes  # of the first in `output`
    cdef bint _is_full  # its socket
    cdef int64_t drained_ms  # when its socket last took bytes after it had been full
    cdef bint takes_light, gives_receipts
    cdef Outstanding outstanding

    cdef int _read(self) except -1 nogil
    cdef ssize_t _receive(self, char* data) except -2 nogil
    cdef size_t _split(self, const char* data, size_t size) except? 0 nogil
    cdef int _keep(self, int kind, const char* data, size_t size) except -1 with gil
    cdef Py_ssize_t _take(self, const char* frame, bint is_admitted) except -1 nogil
    cdef void _queue_receipts(self) noexcept nogil
    cdef int flush(self) except -1 nogil
    cdef int _write(self) except -1 nogil
    cdef ssize_t _send(self) except -2 nogil
    cdef int _flag(self) except -1 with gil
