"""The operating system's calls for serving sockets. This file and system.h are all that depends on Linux."""

from libc.stdint cimport uint32_t, uint64_t

from node.client.output cimport iovec


cdef extern from "system.h" nogil:
    ctypedef union epoll_data_t:
        int fd
        uint64_t u64
    struct epoll_event:
        uint32_t events
        epoll_data_t data
    int epoll_create1(int flags)
    int epoll_ctl(int epoll, int operation, int fd, epoll_event* event)
    int epoll_wait(int epoll, epoll_event* events, int most, int timeout_ms)
    int EPOLL_CLOEXEC, EPOLL_CTL_ADD, EPOLL_CTL_DEL, EPOLL_CTL_MOD
    uint32_t EPOLLIN, EPOLLOUT, EPOLLRDHUP, EPOLLHUP, EPOLLERR, EPOLLEXCLUSIVE, EPOLLONESHOT

    int eventfd(unsigned int value, int flags)
    int eventfd_read(int fd, uint64_t* value)
    int eventfd_write(int fd, uint64_t value)
    int EFD_CLOEXEC, EFD_NONBLOCK

    enum:
        ADDRESS_BYTES_MAX
    int poll_for(int epoll, int operation, int fd, uint32_t events)
    ssize_t receive_bytes(int fd, char* data, size_t size)
    ssize_t send_parts(int fd, iovec* parts, int count, bint with_next)
    void send_corked(int fd)
    bint has_connection(int listener)
    int accept_connection(int listener, char* peer)
    void local_address_of(int fd, char* text)
