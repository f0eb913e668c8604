"""See reader.pyx."""

from libc.stdint cimport int64_t

from node.client.client cimport Client
from node.dispatch.call cimport Call
from node.dispatch.dispatcher cimport Dispatcher
from node.engine.core.blob cimport Blob
from node.engine.core.buffer cimport Buffer
from node.engine.core.spliced cimport Spliced
from node.engine.keyspace.database cimport Policy
from node.net.source cimport CompiledSource
from node.persistence.aof.buffer cimport AofBuffer
from node.replication.stream cimport Stream


cdef class StreamReader(CompiledSource):
    cdef readonly Client client
    cdef public object socket
    cdef public int plain_fd  # its descriptor; -1 with TLS
    cdef readonly int64_t last_io_ms  # steady time
    cdef public int64_t slice_ns
    cdef public bint is_awaited, wants_sync, is_cleared, awaits_files, has_file, has_base
    cdef readonly bint awaits_sync  # the primary has asked, and not all is on disk yet
    cdef public list long_restore
    cdef public object key_saved
    cdef Stream _stream
    cdef AofBuffer _file
    cdef bytes _unsent_ack
    cdef Policy _policy
    cdef Dispatcher _dispatcher
    cdef tuple _refused  # the name and the reply of the request that ended a run
    cdef Buffer _received  # and not counted yet
    cdef size_t _run_bytes  # of them: the queued commands of an open transaction
    cdef Spliced _set_aside  # earlier commands of that transaction, up to its last long one

    cpdef acknowledge(self)
    cpdef bint send_ack(self) except -1
    cdef bint _send(self) except -1
    cdef int _read(self) except -1 nogil
    cdef ssize_t _receive(self) except -1 nogil
    cdef ssize_t _receive_by_python(self) except -1 with gil
    cdef int _failed(self) except -1 with gil
    cdef bint _run(self) except -1 nogil
    cdef int _run_requests(self, Call call, size_t* applied) except -1 nogil
    cdef bint _awaits_snapshot(self, Call call) except -1 nogil
    cdef int _refuse(self, Call call, int status) except -1 with gil
    cdef void _count(self, size_t size, Blob* blob) noexcept nogil
