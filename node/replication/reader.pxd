"""See reader.pyx."""

from libc.stdint cimport int64_t

from node.client.client cimport Client
from node.dispatch.dispatcher cimport Dispatcher
from node.engine.core.buffer cimport Buffer
from node.engine.keyspace.database cimport Policy
from node.replication.stream cimport Stream


cdef class StreamReader:
    cdef readonly Client client
    cdef public object socket
    cdef public int plain_fd  # its descriptor; -1 with TLS
    cdef readonly int64_t last_io_ms  # steady time
    cdef public int64_t slice_ns
    cdef public bint is_awaited, wants_sync
    cdef public list long_restore
    cdef Stream _stream
    cdef Policy _policy
    cdef Dispatcher _dispatcher
    cdef Buffer _received  # and not counted yet
    cdef size_t _run_bytes  # of them: the queued commands of an open transaction

    cdef Py_ssize_t _receive(self) except -1
    cpdef add(self, bytes data)
    cpdef bint run(self) except -1
    cdef int _count(self, size_t size) except -1
