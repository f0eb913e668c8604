"""See connections.pyx."""

from libc.stdint cimport uint32_t

from node.client.client cimport Client, Host
from node.client.output cimport iovec
from node.client.queue cimport Queue
from node.dispatch.dispatcher cimport Dispatcher
from node.net.io_threads cimport IoThreads


cdef class Connections(Host):
    cdef int epoll
    cdef list sources  # by descriptor: a Client, another source, or None
    cdef Dispatcher dispatcher
    cdef readonly IoThreads io_threads  # or None
    cdef list removed  # clients and sources that may still be borrowed
    cdef Queue _from_threads  # the clients whose input a thread has handed in
    cdef public bint logs_connections
    cdef char* _buffer
    cdef bint _is_buffer_used

    cpdef add(self, int fd, source)
    cpdef remove(self, int fd)
    cdef int attach(self, Client client, int fd, socket) except -1
    cdef void free_removed(self) noexcept with gil
    cdef int read(self, Client client) except -1 nogil
    cdef int _read_shared(self, Client client) except -1 nogil
    cdef ssize_t _receive(self, Client client, char* data, size_t size) except -2 nogil
    cdef int broke(self, Client client, int error) except -1 with gil
    cdef int received(self, Client client, const char* data, size_t size) except -1 nogil
    cdef int serve_input(self, Client client) except -1 nogil
    cdef int _keep(self, Client client, const char* data, size_t size) except -1 nogil
    cdef int _check_input(self, Client client) except -1 nogil
    cdef int flush(self, Client client) except -1 nogil
    cdef ssize_t _send(self, Client client, iovec* parts, int count, bint with_next) except -2 nogil
    cdef int _all_sent(self, Client client) except -1 nogil
    cdef int _report_sent(self, Client client) except -1 with gil
    cdef bint _flush_by_thread(self, Client client) except -1 nogil
    cdef int answer_threads(self) except -1 nogil
    cdef int take_back(self, Client client, uint32_t events) except -1 with gil
