# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Accepts connections, and makes their clients. PHP and serverless applications connect for every request."""

from libc.errno cimport EAGAIN, ECONNABORTED, EINTR, errno
from libc.stdint cimport int64_t
from libc.string cimport strerror
from posix.unistd cimport close

from node.client.client cimport Client
from node.client.output cimport iovec
from node.engine.core.buffer cimport append, exempt_buffer
from node.engine.keyspace.changes cimport Changes
from node.engine.permissions cimport PermissionCache
from node.net.connections cimport Connections
from node.net.system cimport ADDRESS_BYTES_MAX, accept_connection, has_connection, local_address_of, send_parts

from node.client.locality import is_local
from node.client.origin import LinkedClient

AT_MAX_CLIENTS = b"-ERR max number of clients reached\r\n"


cdef class Accepting:
    """The base of `node.net.listen.Listener`, which has `recover`.

    `accepted` gets each non-blocking descriptor, with the peer's address and the local one. That is
    `only_address`, unless the listener has several.
    """

    cdef readonly object socket
    cdef bytes _only_address
    cdef object _accepted, _accepts_per_turn

    def __init__(self, socket, bytes only_address, accepted not None, accepts_per_turn not None):
        self.socket, self._only_address, self._accepted, self._accepts_per_turn = socket, only_address, accepted, accepts_per_turn

    def readable(self):
        """Accepts new connections. This leaves no work for the end of the turn."""
        self.accept(self._accepts_per_turn())
        return True

    cpdef accept(self, int most):
        try:
            self._accept(self.socket.fileno(), most)
        except OSError as failed:
            self.recover(failed)

    cdef int _accept(self, int listener, int most) except -1:
        cdef char[ADDRESS_BYTES_MAX] peer, local
        cdef int fd, count
        for count in range(most):
            if count and not has_connection(listener):
                break
            fd = accept_connection(listener, peer)
            if fd < 0:
                if errno == EAGAIN or errno == ECONNABORTED or errno == EINTR:
                    break
                raise OSError(errno, strerror(errno).decode())
            if self._only_address is None:
                local_address_of(fd, local)
            self._accepted(fd, <bytes> peer or self._only_address, self._only_address or <bytes> local)
        return 0


cdef class Admission:
    """Who may connect, and what a new client starts with. The server keeps the public attributes up to date.

    `permissions` are those of the default user, if it is restricted, and `needs_login` says whether it has a password.
    `when_full` takes over each connection that arrives at `max_clients`; it gets the arguments of `admit_for`.
    """

    cdef Connections _loop
    cdef list _databases
    cdef Changes _changes
    cdef bytearray _served
    cdef public Py_ssize_t max_clients
    cdef public int64_t max_bulk_bytes
    cdef public bint is_protected, needs_login
    cdef public bytes protected_error
    cdef public PermissionCache permissions
    cdef public object when_full

    def __init__(self, Connections loop not None, list databases not None, Changes changes not None, bytearray served not None):
        self._loop, self._databases, self._changes, self._served = loop, databases, changes, served

    def __call__(self, int fd, bytes address not None, bytes local_address not None):
        """Takes over a descriptor that was just accepted."""
        self.admit_for(None, fd, address, local_address)

    cpdef admit_for(self, adopt, int fd, bytes address, bytes local_address):
        """Like a call; `adopt` gets the client, unless it is None."""
        cdef bytes refusal
        cdef iovec part
        if not self.room():
            self.when_full(adopt, fd, address, local_address)
        elif (refusal := self.refusal(address, False)) is None:
            client = self.connect(fd, None, address, local_address)
            if adopt is not None:
                adopt(client)
        else:
            part = iovec(<char*> refusal, len(refusal))
            send_parts(fd, &part, 1, False)
            close(fd)

    cpdef Py_ssize_t room(self) except -1:
        """How many more clients `max_clients` allows."""
        return max(0, self.max_clients - len(self._loop.dispatcher.clients.by_id) + self._loop.dispatcher.clients.link_count)

    cpdef bytes refusal(self, bytes address, bint uses_reserve):
        """The error for a client that may not connect, which is counted; None if it may."""
        cdef bytes error = None
        if not (uses_reserve or self.room()):
            error = AT_MAX_CLIENTS
        elif self.is_protected and not address.startswith(b"127.") and not is_local(address):
            error = self.protected_error
        self._loop.stats.connections_rejected += error is not None
        return error

    def unread(self, Client client not None, bytes received not None):
        """Gives a new client the input that was read before it was admitted."""
        exempt_buffer(&client.input)
        append(&client.input, <char*> received, len(received))
        client.proceed()

    def connect_link(self, stream, int64_t origin_id):
        """Makes the client at the far end of a link between nodes. The caller must log it in."""
        cdef Client client = LinkedClient(next(self._loop.dispatcher.clients.next_ids), self._databases, self._changes, self._served)
        client.origin_id, client.parser.max_bulk_bytes = origin_id, self.max_bulk_bytes
        self._loop.attach(client, -1, stream)
        self._loop.dispatcher.clients.add(client)
        return client

    cpdef Client connect(self, int fd, socket, bytes address, bytes local_address):
        """Makes the client of a connection: see `Connections.attach`."""
        cdef Client client = Client(next(self._loop.dispatcher.clients.next_ids), self._databases, self._changes, self._served)
        client.address, client.local_address, client.permissions = address, local_address, self.permissions
        client.parser.max_bulk_bytes = self.max_bulk_bytes
        client.authenticated = client.parser.is_trusted = not self.needs_login
        try:
            self._loop.attach(client, fd, socket)
        except OSError:
            if socket is None:
                close(fd)
            raise
        self._loop.dispatcher.clients.add(client)
        self._loop.stats.connections_received += 1
        if self._loop.logs_connections:
            self._loop.server.accepted(client)
        return client
