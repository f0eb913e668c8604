"""See connections.pyx."""

from libc.stdint cimport int64_t, uint32_t

from node.client.client cimport Client, ClientLoop
from node.client.output cimport iovec
from node.dispatch.dispatcher cimport Dispatcher
from node.net.system cimport Poller


cdef class Connections(ClientLoop):
    cdef Poller epoll
    cdef list sources  # by descriptor: a Client, another source, or None
    cdef Dispatcher dispatcher
    cdef list workers  # of the main thread's loop
    cdef dict _polled_by  # by descriptor: the workers that poll it, unless this loop does
    cdef int64_t client_count, reads, writes
    cdef list removed  # clients and sources that may still be borrowed
    cdef public bint logs_connections
    cdef char* _buffer
    cdef bint _is_buffer_used

    cpdef add(self, int fd, source)
    cpdef remove(self, int fd)
    cdef int attach(self, Client client, int fd, socket) except -1
    cdef int _poll_with(self, list loops, int fd, source) except -1
    cdef list _loops_of(self, int fd)
    cdef void forget_events(self, int fd) noexcept
    cdef Connections _least_used(self)
    cdef int move(self, Client client, Connections to) except -1
    cdef void sort_queues(self) noexcept nogil
    cdef void free_removed(self, Connections loop) noexcept with gil
    cdef int read(self, Client client) except -1 nogil
    cdef int _read_ahead(self, Client client) except -1 nogil
    cdef int _read_shared(self, Client client) except -1 nogil
    cdef ssize_t _receive(self, Client client, char* data, size_t size) except -2 nogil
    cdef int hung_up(self, Client client) except -1 nogil
    cdef int broke(self, Client client, int error) except -1 with gil
    cdef int serve_input(self, Client client) except -1 nogil
    cdef int _keep(self, Client client, const char* data, size_t size) except -1 nogil
    cdef int _check_input(self, Client client) except -1 nogil
    cdef int flush(self, Client client) except -1 nogil
    cdef ssize_t _send(self, Client client, iovec* parts, int count, bint with_next) except -2 nogil
    cdef int _all_sent(self, Client client) except -1 nogil
    cdef int _report_sent(self, Client client) except -1 with gil
