# cython: language_level=3, boundscheck=False, wraparound=False
"""Reads the arguments of a request that arrives in pieces, for `node.resp.request`."""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.object cimport PyObject
from libc.errno cimport EINTR, errno
from libc.stdint cimport int64_t
from libc.string cimport memcpy, strerror


cdef extern from "<sys/uio.h>" nogil:
    struct iovec:
        void* iov_base
        size_t iov_len
    ssize_t readv(int fd, const iovec* parts, int count)


cdef extern from "Python.h":
    PyObject* new_bytes "PyBytes_FromStringAndSize"(const char* text, Py_ssize_t size) except NULL
    int _PyBytes_Resize(PyObject** text, Py_ssize_t size) except -1
    void Py_XDECREF(PyObject* owned)


cdef enum:
    LINE_END_BYTES = 2
    FIRST_BYTES = 1 << 20  # largest initial capacity
    GROWTH = 4
    DIGITS_MAX = 5  # longer arguments and odd headers are left to the caller, which knows limits and errors


def take_words(bytes data, Py_ssize_t pos, Py_ssize_t count, list argv):
    """Appends up to `count` complete arguments from `data`, starting at `pos`; returns the end offset."""
    cdef const char* text = PyBytes_AS_STRING(data)
    cdef Py_ssize_t end = PyBytes_GET_SIZE(data), here, start
    cdef int64_t size
    while count and pos < end and text[pos] == c"$":
        here = start = pos + 1
        size = 0
        while here < end and here - start < DIGITS_MAX and c"0" <= text[here] <= c"9":
            size = size * 10 + text[here] - c"0"
            here += 1
        if here == start or (text[start] == c"0" and here - start > 1):
            break
        if end - here < size + 4 or text[here] != c"\r" or text[here + 1] != c"\n":
            break
        argv.append(PyBytes_FromStringAndSize(text + here + 2, size))
        pos = here + 2 + size + 2
        count -= 1
    return pos


cdef class LongWord:
    """A long argument that is still arriving.

    Its bytes are written to their final buffer, which grows only in proportion to what has arrived.
    """

    cdef PyObject* _text
    cdef Py_ssize_t _size
    cdef readonly Py_ssize_t taken_bytes  # including the line end

    def __cinit__(self, Py_ssize_t size):
        self._size = size
        self._text = new_bytes(NULL, min(size, FIRST_BYTES))

    def __dealloc__(self):
        Py_XDECREF(self._text)

    cdef int _make_capacity(self, Py_ssize_t end) except -1:
        """Grows the buffer to hold the argument up to offset `end`."""
        cdef Py_ssize_t capacity = PyBytes_GET_SIZE(<object> self._text)
        if min(end, self._size) > capacity:
            _PyBytes_Resize(&self._text, min(max(end, GROWTH * capacity), self._size))
        return 0

    def take(self, bytes data not None, Py_ssize_t start):
        """Consumes this argument's bytes from `data`, starting at `start`; returns the end offset."""
        cdef Py_ssize_t end = min(PyBytes_GET_SIZE(data), start + self._size + LINE_END_BYTES - self.taken_bytes)
        if self.taken_bytes < self._size:
            self._make_capacity(self.taken_bytes + end - start)
            memcpy(
                PyBytes_AS_STRING(<object> self._text) + self.taken_bytes, PyBytes_AS_STRING(data) + start,
                min(end - start, self._size - self.taken_bytes),
            )
        self.taken_bytes += end - start
        return end

    def receive(self, int fd):
        """Reads from a socket, never past this argument; returns the byte count, 0 at EOF. Raises OSError."""
        cdef iovec[2] parts
        cdef char[LINE_END_BYTES] line_end
        cdef Py_ssize_t capacity, at = min(self.taken_bytes, self._size)
        cdef ssize_t got
        self._make_capacity(at + 1)
        capacity = PyBytes_GET_SIZE(<object> self._text)
        parts[0].iov_base, parts[0].iov_len = PyBytes_AS_STRING(<object> self._text) + at, capacity - at
        parts[1].iov_base, parts[1].iov_len = line_end, self._size + LINE_END_BYTES - max(self.taken_bytes, self._size)
        got = readv(fd, parts, 1 if capacity < self._size else 2)
        while got < 0 and errno == EINTR:
            got = readv(fd, parts, 1 if capacity < self._size else 2)
        if got < 0:
            raise OSError(errno, strerror(errno).decode())
        self.taken_bytes += got
        return got

    def whole(self):
        """The argument, or None while it is incomplete."""
        return <object> self._text if self.taken_bytes == self._size + LINE_END_BYTES else None
