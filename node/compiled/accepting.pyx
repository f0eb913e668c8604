# cython: language_level=3, boundscheck=False, wraparound=False
"""Accepts and closes connections.

PHP and serverless applications connect for every request. Python takes longer to create a connection, a
session and their parts than the kernel takes for the socket. So Python creates them once, as a template
(`_model`), and `Entrance` copies that. Python handles the unusual cases: TLS, refused clients, and closing a
connection for which Python has run a command.
"""

from cpython.bytes cimport PyBytes_FromStringAndSize
from cpython.object cimport Py_TYPE, PyObject, PyTypeObject
from cpython.ref cimport Py_XINCREF
from libc.errno cimport EAGAIN, ECONNABORTED, EINTR, errno
from libc.string cimport strerror, strlen
from posix.unistd cimport close

from node.compiled.attributes cimport add, place_of, read, write
from node.net.epoll cimport EPOLL_CTL_ADD, EPOLL_CTL_DEL, epoll_ctl, epoll_event
from node.compiled.places cimport READING, Py_None, at, fd_of, is_steady, is_true
from node.compiled.plane cimport Plane
from node.engine.numbers cimport write_integer

from collections import deque

cdef extern from "Python.h":
    object allocated "PyType_GenericAlloc"(PyTypeObject* kind, Py_ssize_t items)

cdef extern from "<poll.h>" nogil:
    struct pollfd:
        int fd
        short events
    int poll(pollfd* polled, unsigned long count, int timeout_ms)
    short POLLIN

cdef extern from "<sys/socket.h>" nogil:
    """
    #ifndef _GNU_SOURCE
    int accept4(int, struct sockaddr*, socklen_t*, int);
    #endif
    """
    ctypedef unsigned int socklen_t
    struct sockaddr:
        pass
    struct sockaddr_storage:
        unsigned short ss_family
    int accept4(int fd, sockaddr* address, socklen_t* size, int flags)
    int getsockname(int fd, sockaddr* address, socklen_t* size)
    int AF_INET, AF_INET6, SOCK_CLOEXEC, SOCK_NONBLOCK

cdef extern from "<netinet/in.h>" nogil:
    struct in_addr:
        pass
    struct in6_addr:
        pass
    struct sockaddr_in:
        unsigned short sin_port
        in_addr sin_addr
    struct sockaddr_in6:
        unsigned short sin6_port
        in6_addr sin6_addr

cdef extern from "<arpa/inet.h>" nogil:
    const char* inet_ntop(int family, const void* address, char* text, socklen_t size)
    unsigned short ntohs(unsigned short number)

cdef enum:
    TEXT_BYTES = 64


cdef struct Places:  # attribute offsets, in addition to those in places.pxd
    Py_ssize_t parser, socket
    Py_ssize_t address, local_address, created, is_plain, closing
    Py_ssize_t session, databases
    Py_ssize_t received

cdef Places own
cdef object _deque = deque


cdef bytes _written(const sockaddr_storage* address):
    """`127.0.0.1:6379`, `[::1]:6379`; None for a unix socket."""
    cdef char[TEXT_BYTES] text
    cdef const unsigned char* parts = <const unsigned char*> &(<sockaddr_in*> address).sin_addr
    cdef int part, size = 0
    if address.ss_family == AF_INET:
        for part in range(4):
            size += write_integer(&text[size], parts[part]) + 1
            text[size - 1] = c"." if part < 3 else c":"
    elif address.ss_family == AF_INET6:
        text[0] = c"["
        size = 1 + strlen(inet_ntop(AF_INET6, &(<sockaddr_in6*> address).sin6_addr, &text[1], TEXT_BYTES - 1)) + 2
        text[size - 2], text[size - 1] = c"]", c":"
    else:
        return None
    size += write_integer(&text[size], ntohs((<sockaddr_in*> address).sin_port))  # same offset in IPv6
    return PyBytes_FromStringAndSize(text, size)


def accept(int listener, bytes local_address, int most, Entrance entrance, other not None) -> None:
    """Accepts up to `most` connections. Raises OSError.

    A connection that `entrance` does not admit goes to `other`, with its non-blocking descriptor, the peer's
    address and the local address. The local address is `local_address`, unless the listener has several.
    """
    cdef sockaddr_storage address
    cdef socklen_t size
    cdef bytes peer, local = local_address
    cdef int fd, taken
    cdef pollfd polled
    polled.fd, polled.events = listener, POLLIN
    for taken in range(most):
        if taken and poll(&polled, 1, 0) <= 0:
            return  # a failing accept costs ten times as much as poll: it creates a socket first
        size = sizeof(address)
        fd = accept4(listener, <sockaddr*> &address, &size, SOCK_NONBLOCK | SOCK_CLOEXEC)
        if fd < 0:
            if errno == EAGAIN or errno == ECONNABORTED or errno == EINTR:
                return
            raise OSError(errno, strerror(errno).decode())
        peer = _written(&address) or local_address
        if local_address is None:
            size = sizeof(address)
            getsockname(fd, <sockaddr*> &address, &size)
            local = _written(&address)
        if entrance is None or not entrance.admit(fd, peer, local):
            other(fd, peer, local)


cdef object _copy(object model):
    """Copies an object that has only `__slots__`. Empty containers are recreated; the rest is shared."""
    cdef object made = allocated(Py_TYPE(model), 0)
    cdef PyObject* value
    cdef PyObject* kind
    cdef Py_ssize_t position
    for position in range(<Py_ssize_t> sizeof(PyObject), Py_TYPE(model).tp_basicsize, <Py_ssize_t> sizeof(PyObject*)):
        value = read(model, position)
        kind = NULL if value == NULL else <PyObject*> value.ob_type
        if kind == <PyObject*> list and not <list> value:
            write(made, position, [])
        elif (kind == <PyObject*> _deque or kind == <PyObject*> bytearray) and not <object> value:
            write(made, position, (<object> kind)())
        else:
            Py_XINCREF(value)
            (<PyObject**> (<char*> <PyObject*> made + position))[0] = value
    return made


cdef class Entrance:
    """One per node."""

    def __init__(self, Plane plane not None, int epoll, dict sources not None, clients, make_model, gone):
        """`epoll` and `sources` are the reactor's. `make_model` returns `_model`, `_most` and `_is_admitted`.

        `gone` is the transport given to a closed session.
        """
        self._epoll, self._sources, self._make_model, self._gone = epoll, sources, make_model, gone
        self._sessions, self._next_ids = clients.sessions, clients.next_ids
        self._clock, self._stats = plane._now, plane._stats
        plane.entrance = self

    def forget(self):
        """Discards the template. Call it when new connections must differ from earlier ones."""
        self._is_known = False

    cdef bint _has_model(self) except -1:
        if not self._is_known:
            self._model, self._most, self._is_admitted = self._make_model()
            self._is_known = True
        return self._model is not None

    cdef bint admit(self, int fd, bytes address, bytes local_address) except -1:
        """Creates and registers a connection for a descriptor; False if Python must do it."""
        cdef object connection, session, call, number, now_ms
        cdef epoll_event event
        if not self._has_model() or len(self._sessions) >= self._most:
            return False
        if self._is_admitted is not None and not address.startswith(b"127.") and not self._is_admitted(address):
            return False
        event.events, event.data.fd = READING, fd
        if epoll_ctl(self._epoll, EPOLL_CTL_ADD, fd, &event):
            return False
        connection = _copy(self._model)
        session = _copy(<object> read(connection, at.connection_session))
        call = _copy(<object> read(session, at.session_call))
        number, now_ms = next(self._next_ids), self._clock.steady_ms
        write(connection, at.connection_fd, fd)
        write(connection, at.connection_session, session)
        write(connection, own.parser, _copy(<object> read(connection, own.parser)))
        write(session, at.session_id, number)
        write(session, at.session_call, call)
        write(session, at.session_transport, connection)
        write(session, own.address, address)
        write(session, own.local_address, local_address)
        write(session, own.created, now_ms)
        write(session, at.session_seen, now_ms)
        write(call, own.session, session)
        write(call, at.call_db, (<list> read(call, own.databases))[0])
        write(call, at.call_now, self._clock.now_ms)
        self._sessions[number] = session
        self._sources[<object> read(connection, at.connection_fd)] = connection
        add(self._stats, own.received, 1)
        return True

    cdef bint dismiss(self, object connection) except -1:
        """Closes a connection after its client has hung up; False if Python must do it."""
        cdef object session = <object> read(connection, at.connection_session)
        cdef int fd = fd_of(connection)
        if (
            not self._has_model()
            or not is_true(session, own.is_plain)
            or is_true(session, at.session_peculiar)
            or read(session, at.session_watch) != Py_None
            or read(connection, own.socket) != Py_None
            or is_true(connection, at.connection_queued)
            or not is_steady(connection)
        ):
            return False
        epoll_ctl(self._epoll, EPOLL_CTL_DEL, fd, NULL)  # a saving child process may still hold the socket
        close(fd)
        del self._sessions[<object> read(session, at.session_id)]
        del self._sources[<object> read(connection, at.connection_fd)]
        write(connection, at.connection_fd, -1)
        write(session, own.closing, True)
        write(session, at.session_transport, self._gone)
        del (<object> read(session, at.session_call)).session  # breaks the reference cycle
        return True


def learn(type connection, type session, type call, type stats):
    """To be called before the first entrance is made."""
    own.parser, own.socket = place_of(connection, "parser"), place_of(connection, "_socket")
    own.address, own.local_address = place_of(session, "address"), place_of(session, "local_address")
    own.created, own.closing = place_of(session, "created_ms"), place_of(session, "closing")
    own.is_plain = place_of(session, "is_plain")
    own.session, own.databases = place_of(call, "session"), place_of(call, "databases")
    own.received = place_of(stats, "connections_received")
