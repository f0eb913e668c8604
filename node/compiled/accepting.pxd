"""See accepting.pyx."""

cdef class Entrance:
    cdef int _epoll
    cdef dict _sources, _sessions
    cdef object _next_ids, _clock, _stats, _make_model, _gone
    cdef bint _is_known  # what follows
    cdef object _model  # a connection as a new one is, without a socket; None: all are Python's
    cdef Py_ssize_t _most  # sessions
    cdef object _is_admitted  # asked with a peer's address; None: all are

    cdef bint _has_model(self) except -1
    cdef bint admit(self, int fd, bytes address, bytes local_address) except -1
    cdef bint dismiss(self, object connection) except -1
