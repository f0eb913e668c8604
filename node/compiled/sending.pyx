# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Sends replies to clients."""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.list cimport PyList_GET_SIZE
from libc.errno cimport EAGAIN, EINTR, errno
from libc.string cimport memcpy, memset, strerror

from node.compiled.attributes cimport read, write
from node.tls.openssl cimport SslHandle, send_all
from node.compiled.places cimport Py_None, acts_when_sent, at, fd_of, is_a, is_steady, is_true
from node.compiled.plane cimport LENT_MAX, Plane
from node.compiled.threaded cimport send_by_thread


cdef extern from "<sys/socket.h>" nogil:
    """
    #include <sys/uio.h>
    """
    struct iovec:
        void* iov_base
        size_t iov_len
    struct msghdr:
        iovec* msg_iov
        size_t msg_iovlen
    ssize_t send(int fd, const void* buffer, size_t size, int flags)
    ssize_t sendmsg(int fd, const msghdr* message, int flags)
    int MSG_NOSIGNAL

cdef enum:
    LONG_BYTES = 16384  # replies of this size are sent at once instead of copied
    LONG_MESSAGE_BYTES = 16384  # as in node.net.connection


cdef int collect(Plane plane, object connection) except -1:
    """Sends the buffered replies if they are long and may be sent now; else queues them on the connection."""
    cdef size_t sent = 0, size = plane.out_bytes + plane._lent_bytes
    if size >= LONG_BYTES:
        sent = _send_now(plane, connection)
    if size > sent and fd_of(connection) >= 0:
        (<list> read(connection, at.connection_out)).append(_rest(plane, sent))
        if not is_true(connection, at.connection_queued):
            write(connection, at.connection_queued, True)
            plane.with_output.append(connection)
    plane.forget_reply()
    plane._lent_count = plane._lent_bytes = 0
    return 0


cdef size_t _send_now(Plane plane, object connection) except? 0:
    """Sends the replies without copying them; returns how many bytes the socket accepted.

    Replies may be sent before the end of the turn only if no propagation and no earlier output is pending.
    """
    cdef iovec[2 * LENT_MAX + 1] parts
    cdef msghdr message
    cdef ssize_t sent
    if PyList_GET_SIZE(plane._sinks) and (plane.is_unsettled or plane._told_to):
        return 0
    if (
        plane._io is not None
        or not is_steady(connection)
        or acts_when_sent(connection)
        or PyList_GET_SIZE(<object> read(connection, at.connection_out))
        or read(connection, at.connection_ssl) != Py_None
    ):
        return 0
    memset(&message, 0, sizeof(message))
    message.msg_iov, message.msg_iovlen = parts, _parts(plane, parts)
    sent = sendmsg(fd_of(connection), &message, MSG_NOSIGNAL)
    if sent <= 0:
        return 0  # the send at the end of the turn finds the cause
    plane._stats.sent(sent)
    return sent


cdef int _parts(Plane plane, iovec* parts) noexcept nogil:
    """Fills `parts` with the replies in order, interleaving the lent values; returns the number of parts."""
    cdef size_t start = 0
    cdef int number, count = 0
    for number in range(plane._lent_count):
        lent = &plane._lent[number]
        parts[count].iov_base, parts[count].iov_len = plane.out + start, lent.at - start
        parts[count + 1].iov_base, parts[count + 1].iov_len = <void*> lent.start, lent.size
        start = lent.at
        count += 2
    parts[count].iov_base, parts[count].iov_len = plane.out + start, plane.out_bytes - start
    return count + 1


cdef bytes _rest(Plane plane, size_t sent):
    """The replies without their first `sent` bytes."""
    cdef iovec[2 * LENT_MAX + 1] parts
    cdef bytes rest
    cdef char* out
    cdef size_t size
    cdef int number
    if not plane._lent_count:
        return PyBytes_FromStringAndSize(plane.out + sent, plane.out_bytes - sent)
    rest = PyBytes_FromStringAndSize(NULL, plane.out_bytes + plane._lent_bytes - sent)
    out = PyBytes_AS_STRING(rest)
    for number in range(_parts(plane, parts)):
        size = parts[number].iov_len
        if sent < size:
            memcpy(out, <char*> parts[number].iov_base + sent, size - sent)
            out += size - sent
        sent -= min(sent, size)
    return rest


cdef int push(Plane plane, object session, bytes message) except -1:
    """Queues a message for another session, after the replies. A fast path for `Connection.push`."""
    cdef object connection = <object> read(session, at.session_transport)
    if (
        not is_a(connection, at.connection)
        or is_true(connection, at.connection_careful)
        or not is_true(connection, at.connection_queued)
        or PyBytes_GET_SIZE(message) > LONG_MESSAGE_BYTES
    ):
        connection.push(message)
    else:
        (<list> read(connection, at.connection_out)).append(message)
    return 0


cdef int flush(Plane plane, list connections) except -1:
    """Sends the pending output of these connections."""
    cdef object connection
    cdef int fd
    for connection in connections:
        try:
            if plane._io is not None:
                fd = fd_of(connection)
                if fd >= 0 and send_by_thread(plane, connection, fd, <list> read(connection, at.connection_out)):
                    continue
            if is_a(connection, at.connection) and is_steady(connection) and _send_output(plane, connection):
                continue
            plane.is_unsettled = True
            connection.flush()
        except Exception as failed:
            plane.is_unsettled = True
            plane._after.containment.source_failed(failed, connection)
    return 0


cdef bint _send_output(Plane plane, object connection) except -1:
    """Sends a connection's output; False if Python must do it."""
    cdef list out = <list> read(connection, at.connection_out)
    cdef SslHandle tls = <object> read(connection, at.connection_ssl)
    cdef int fd = fd_of(connection)
    cdef object data
    cdef ssize_t sent, size
    cdef size_t begun = 0
    if not out or (tls is not None and tls.ssl == NULL):
        return False
    write(connection, at.connection_queued, False)
    data = out[0] if PyList_GET_SIZE(out) == 1 else b"".join(out)
    size = PyBytes_GET_SIZE(data)
    if tls is None:
        sent = send(fd, PyBytes_AS_STRING(data), size, MSG_NOSIGNAL)
    else:
        sent = send_all(tls.ssl, fd, PyBytes_AS_STRING(data), size, &begun)
    if sent >= 0:
        plane._stats.sent(sent)
    elif errno == EAGAIN or errno == EINTR:
        sent = 0
    else:
        plane.is_unsettled = True
        connection.fail(strerror(errno).decode())
        return True
    out.clear()
    if sent < size:
        plane.is_unsettled = True
        connection.keep_unsent(data, sent, begun)
    elif acts_when_sent(connection):
        plane.is_unsettled = True
        connection.all_sent()
    return True
