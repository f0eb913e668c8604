"""See connections.pyx."""

from libc.stdint cimport uint32_t

from node.client.client cimport Client, Host
from node.client.output cimport iovec
from node.dispatch.dispatcher cimport Dispatcher
from node.net.io_threads cimport IoThreads


cdef class Connections(Host):
    cdef int epoll
    cdef list sources  # by descriptor: a Client, another source, or None
    cdef Dispatcher dispatcher
    cdef readonly IoThreads io_threads  # or None
    cdef list _from_threads  # the clients whose input a thread has handed in
    cdef public bint logs_connections
    cdef char* _buffer
    cdef bint _is_buffer_used

    cpdef add(self, int fd, source)
    cpdef remove(self, int fd)
    cdef int attach(self, Client client, int fd, socket) except -1
    cdef int read(self, Client client) except -1
    cdef int _read_shared(self, Client client) except -1
    cdef ssize_t _receive(self, Client client, char* data, size_t size) except -2
    cdef int received(self, Client client, const char* data, size_t size) except -1
    cdef int serve_input(self, Client client) except -1
    cdef int _keep(self, Client client, const char* data, size_t size) except -1
    cdef int _check_input(self, Client client) except -1
    cdef int flush(self, Client client) except -1
    cdef ssize_t _send(self, Client client, iovec* parts, int count, bint with_next) except -2
    cdef int _all_sent(self, Client client) except -1
    cdef bint _flush_by_thread(self, Client client) except -1
    cdef int answer_threads(self) except -1
    cdef int take_back(self, Client client, uint32_t events) except -1
