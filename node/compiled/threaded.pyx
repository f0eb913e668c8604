# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Connections whose sockets belong to I/O threads: see io_threads.pyx."""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from cpython.list cimport PyList_GET_SIZE

from node.compiled.attributes cimport read, write
from node.tls.openssl cimport SslHandle
from node.compiled.places cimport Py_None, acts_when_sent, at, fd_of, is_steady, is_true
from node.compiled.plane cimport Plane


cdef int answer(Plane plane) except -1:
    """Lets the threads read again from the connections just served, and dispatches all pending orders."""
    cdef object connection
    cdef int fd
    for connection in plane._from_threads:
        fd = fd_of(connection)
        if fd >= 0 and plane._io.holds(fd) and plane._io.has_handed_in(fd):
            if plane._io.is_active and _is_ordinary(connection):
                plane._io.answer(fd, NULL, 0)
            else:
                take_back(plane, connection, fd)
    plane._from_threads.clear()
    return plane._io.dispatch()


cdef bint _is_ordinary(object connection) noexcept:
    """Whether a thread may serve the connection: the client only sends requests and reads replies."""
    cdef object session = <object> read(connection, at.connection_session)
    return (
        is_steady(connection)
        and not acts_when_sent(connection)
        and not is_true(session, at.session_peculiar)
        and read(session, at.session_subscriptions) == Py_None
        and read(session, at.session_tracked) == Py_None
    )


cdef bint send_by_thread(Plane plane, object connection, int fd, list out) except -1:
    """Hands a connection's output to a thread; False if the reactor must send it."""
    cdef bint is_held = plane._io.holds(fd)
    cdef object data
    cdef SslHandle tls = <object> read(connection, at.connection_ssl)
    if is_held:
        # If nothing was handed in, the thread may still hold input.
        if plane._io.has_handed_in(fd):
            if not plane._io.is_active or not _is_ordinary(connection):
                take_back(plane, connection, fd)
                return False
        elif is_true(connection, at.connection_closing):
            take_back(plane, connection, fd)
            return False
    elif not out or not plane._io.wants(fd, plane._now.steady_ms) or not _is_ordinary(connection):
        return False
    elif tls is not None and tls.ssl == NULL:
        return False
    elif read(connection, at.connection_partial) != Py_None:
        return False  # it may hold requests for the next turn, and only the reactor comes back for those
    write(connection, at.connection_queued, False)
    data = out[0] if PyList_GET_SIZE(out) == 1 else b"".join(out)
    out.clear()
    plane._stats.sent(PyBytes_GET_SIZE(data))
    if is_held:
        plane._io.answer(fd, PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data))
    else:
        plane._io.join(fd, NULL if tls is None else tls.ssl, PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data))
    return True


cdef int take_back(Plane plane, object connection, int fd) except -1:
    """Moves a connection from its thread back to the reactor."""
    unsent, begun = plane._io.leave(fd, <object> read(connection, at.connection_mask), plane._now.steady_ms)
    if unsent:
        connection.keep_unsent(unsent, 0, begun)
    return 0
