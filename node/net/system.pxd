"""The operating system's calls for serving sockets. Like node/base/platform.h, the headers have a portable implementation too."""

from libc.stdint cimport uint32_t

from node.client.output cimport iovec


cdef extern from "../base/platform.h":
    pass


cdef extern from "poller.h" nogil:
    ctypedef struct Poller:  # an epoll, or an imitation of it
        pass
    ctypedef union epoll_data_t:
        int fd
    struct epoll_event:
        uint32_t events
        epoll_data_t data
    struct pollfd:
        int fd
        short events
    int EPOLL_CTL_ADD, EPOLL_CTL_DEL, EPOLL_CTL_MOD
    uint32_t EPOLLIN, EPOLLOUT, EPOLLRDHUP, EPOLLHUP, EPOLLERR, EPOLLEXCLUSIVE, EPOLLONESHOT

    int open_poller(Poller* poller)
    void close_poller(Poller poller)
    int poll_for(Poller poller, int operation, int fd, uint32_t events)
    int epoll_wait(Poller poller, epoll_event* events, int most, int timeout_ms)
    int poller_descriptor(Poller poller)  # readable while there are events; -1 if it has none
    int list_polled(Poller poller, pollfd** polled)  # what to wait for in its place, until the next change; the caller frees it


cdef extern from "system.h" nogil:
    enum:
        ADDRESS_BYTES_MAX
    ssize_t receive_bytes(int fd, char* data, size_t size)
    ssize_t send_parts(int fd, iovec* parts, int count, bint with_next)
    void send_corked(int fd)
    bint has_connection(int listener)
    int accept_connection(int listener, char* peer)
    void local_address_of(int fd, char* text)
