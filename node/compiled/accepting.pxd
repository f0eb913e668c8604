"""See accepting.pyx."""

cdef class Entrance:
    cdef int _epoll
    cdef dict _sources, _sessions
    cdef object _next_ids, _clock, _stats, _make_model, _gone
    cdef bint _is_known  # the next three fields are up to date
    cdef object _model  # template of a new connection, without a socket; None: Python creates all
    cdef Py_ssize_t _most  # maximum number of sessions
    cdef object _is_admitted  # called with a peer's address; None: all peers are admitted

    cdef bint _has_model(self) except -1
    cdef bint admit(self, int fd, bytes address, bytes local_address) except -1
    cdef bint dismiss(self, object connection) except -1
