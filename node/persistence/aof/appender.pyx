# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The increment that is being written. Each append is all or nothing.

A partial write is undone by truncating the file, so that the next write does not follow half a command.
"""

from libc.errno cimport EINTR, errno
from posix.unistd cimport ftruncate

from node.client.output cimport iovec, move_output, view_output

import os

from node.base.platform import sync_data


cdef extern from "<sys/uio.h>" nogil:
    ssize_t writev(int fd, const iovec* parts, int count)

cdef enum:
    PARTS_MAX = 64


cdef class Appender:
    """A file open for appending. `size` counts the bytes in it."""

    def __init__(self, path, *, fresh):
        """With `fresh`, the file is truncated first. Raises OSError."""
        flags = os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC | (os.O_TRUNC if fresh else 0)
        self.path = path
        self.fd = os.open(path, flags, 0o600)
        self.size = os.fstat(self.fd).st_size

    cdef int append(self, Output* data) noexcept nogil:
        """Moves all of `data` into the file, or returns errno. Then it has moved only what could not be removed again."""
        cdef iovec[PARTS_MAX] parts
        cdef size_t done = 0
        cdef ssize_t written
        cdef int error = 0
        while done < data.size and not error:
            written = writev(self.fd, parts, view_output(data, done, parts, PARTS_MAX))
            done += max(written, 0)
            error = errno if written < 0 and errno != EINTR else 0
        if error and done and ftruncate(self.fd, self.size) == 0:
            done = 0
        self.size += done
        move_output(data, NULL, done)
        return error

    def sync(self):
        """Returns once all data is on disk. May be called in a thread. Raises OSError."""
        sync_data(self.fd)

    def close(self):
        os.close(self.fd)
