"""The attributes of Python objects (connections, sessions, calls) that the data plane reads per request."""

from cpython.list cimport PyList_GET_SIZE
from cpython.long cimport PyLong_AsLong
from cpython.object cimport Py_TYPE, PyObject

from node.compiled.attributes cimport read

cdef enum:
    READING = 1  # EPOLLIN: the mask of a connection that is being read and keeps up with its output

cdef extern from "Python.h":
    PyObject* Py_None
    PyObject* Py_True


cdef struct Places:
    # Classes, and the encoder of RESP2
    PyObject* connection
    PyObject* database
    PyObject* resp2
    # Offsets of attributes in their instances
    Py_ssize_t connection_session, connection_out, connection_queued, connection_partial, connection_careful
    Py_ssize_t connection_fd, connection_mask, connection_closing, connection_on_sent, connection_soft_since
    Py_ssize_t connection_ssl
    Py_ssize_t session_rights
    Py_ssize_t session_call, session_peculiar, session_seen, session_total, session_last, session_watch
    Py_ssize_t session_id, session_blocked, session_authenticated
    Py_ssize_t session_subscriptions, session_tracked, session_no_touch, session_transport
    Py_ssize_t call_db, call_reply, call_served, call_slot, call_now
    Py_ssize_t command_counts
    Py_ssize_t changes_total

cdef Places at  # set by `learn`


cdef inline bint is_true(object owner, Py_ssize_t position) noexcept:
    return read(owner, position) == Py_True


cdef inline bint is_a(object thing, PyObject* kind) noexcept:
    """Whether `thing` is of exactly this class."""
    return <PyObject*> Py_TYPE(thing) == kind


cdef inline int fd_of(object connection) noexcept:
    return <int> PyLong_AsLong(<object> read(connection, at.connection_fd))


cdef inline bint is_steady(object connection) noexcept:
    """Whether the connection only reads requests and sends replies.

    False with a full socket, a parser in the middle of a request, or replies that wait for replicas.
    """
    return (
        not is_true(connection, at.connection_careful)
        and PyLong_AsLong(<object> read(connection, at.connection_mask)) == READING
    )


cdef inline bint acts_when_sent(object connection) noexcept:
    """Whether an action is pending for when the connection's output has been sent."""
    return (
        is_true(connection, at.connection_closing)
        or PyList_GET_SIZE(<object> read(connection, at.connection_on_sent)) != 0
        or PyLong_AsLong(<object> read(connection, at.connection_soft_since)) != 0
    )
