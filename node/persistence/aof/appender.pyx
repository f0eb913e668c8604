# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The increment that is being written. Each append is all or nothing.

A partial write is undone by truncating the file, so that the next write does not follow half a command.
"""

import os
from contextlib import suppress


class AppendError(Exception):
    """The write failed. `written` bytes of it are in the file anyway and could not be removed."""

    written = 0

    def __init__(self, failed, written):
        super().__init__(failed.strerror or str(failed))
        self.written = written


cdef class Appender:
    """A file open for appending. `size` counts the bytes in it."""

    cdef readonly object path
    cdef readonly long long size
    cdef object _descriptor

    def __init__(self, path, *, fresh):
        """With `fresh`, the file is truncated first. Raises OSError."""
        flags = os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC | (os.O_TRUNC if fresh else 0)
        self.path = path
        self._descriptor = os.open(path, flags, 0o644)
        self.size = os.fstat(self._descriptor).st_size

    def append(self, data):
        """Appends all of `data`, or nothing. Raises AppendError."""
        cdef Py_ssize_t done = 0
        try:
            while done < len(data):
                done += os.write(self._descriptor, memoryview(data)[done:] if done else data)
        except OSError as failed:
            if done:
                with suppress(OSError):
                    os.ftruncate(self._descriptor, self.size)
                    done = 0
            self.size += done
            raise AppendError(failed, done) from failed
        self.size += done

    def sync(self):
        """Returns once all data is on disk. May be called in a thread. Raises OSError."""
        os.fdatasync(self._descriptor)

    def close(self):
        os.close(self._descriptor)
