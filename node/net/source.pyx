# cython: language_level=3
"""What the event loop reads without the GIL, apart from clients: the primary's link, and links of the cluster bus."""


cdef class CompiledSource:
    """Like `node.net.loop.EventSource`, with `read` in place of `readable`."""

    cdef int read(self) except -1 nogil:
        raise NotImplementedError
