# cython: language_level=3, boundscheck=False, wraparound=False
"""TLS without Python in the path of each request.

Python's ssl module creates the contexts and does the handshake. Reads and writes happen here, on the same
OpenSSL objects, also in threads without the GIL. The functions come from the library that the ssl module has
loaded, so nothing is linked and no header is needed. This module and `node.tls.socket` can take over from
each other, because all pending input and output is in the connection's two memory buffers.

If OpenSSL is hidden inside the interpreter, these functions are unavailable and the ssl module does it all.
"""

import os
import sys

from cpython.object cimport PyObject
from libc.errno cimport EAGAIN, ECONNABORTED, EINTR, errno


cdef extern from "<dlfcn.h>" nogil:
    void* dlopen(const char* path, int flags)
    void* dlsym(void* library, const char* name)
    int RTLD_NOW, RTLD_NOLOAD

cdef extern from "<sys/socket.h>" nogil:
    ssize_t recv(int fd, void* buffer, size_t size, int flags)
    ssize_t send(int fd, const void* buffer, size_t size, int flags)
    int shutdown(int fd, int how)
    int MSG_NOSIGNAL, MSG_DONTWAIT, SHUT_RD


cdef enum:
    RECORD_BYTES_MAX = 18432
    RAW_BYTES = 49152
    SCRATCH_BYTES = 16384
    ENCRYPT_BYTES = 131072  # as in node.tls.socket
    # From OpenSSL's headers
    BIO_CTRL_INFO = 3
    SSL_ERROR_WANT_READ = 2
    SSL_ERROR_ZERO_RETURN = 6
    TLSEXT_NAMETYPE_HOST_NAME = 0


ctypedef int (*Read)(void* owner, void* data, int size) noexcept nogil
ctypedef int (*Write)(void* owner, const void* data, int size) noexcept nogil
ctypedef int (*GetError)(const void* ssl, int result) noexcept nogil
ctypedef void* (*GetBuffer)(const void* ssl) noexcept nogil
ctypedef void* (*GetData)(const void* ssl, int index) noexcept nogil
ctypedef const char* (*GetName)(const void* ssl, int kind) noexcept nogil
ctypedef long (*Control)(void* buffer, int command, long number, void* result) noexcept nogil
ctypedef void (*ClearErrors)() noexcept nogil

cdef Read SSL_read, BIO_read
cdef Write SSL_write, BIO_write
cdef GetError SSL_get_error
cdef GetBuffer SSL_get_rbio, SSL_get_wbio
cdef GetData SSL_get_ex_data
cdef GetName SSL_get_servername
cdef Control BIO_ctrl
cdef ClearErrors ERR_clear_error

cdef bint _is_looked_for = False
cdef bint _is_found = False


cdef bint _find() except -1:
    """Looks up the OpenSSL functions once; True if all are available."""
    global _is_looked_for, _is_found
    global SSL_read, SSL_write, SSL_get_error, SSL_get_rbio, SSL_get_wbio, SSL_get_ex_data, SSL_get_servername
    global BIO_read, BIO_write, BIO_ctrl, ERR_clear_error
    cdef void* library
    cdef bytes path
    if _is_looked_for:
        return _is_found
    import _ssl
    _is_looked_for = True
    path = os.fsencode(getattr(_ssl, "__file__", ""))  # empty if built into the interpreter
    library = dlopen(<const char*> path if path else NULL, RTLD_NOW | RTLD_NOLOAD)
    if library == NULL or sys.implementation.name != "cpython" or sys.version_info >= (3, 16):
        return False  # later versions may keep `ssl` elsewhere, see SslHandle
    SSL_read = <Read> dlsym(library, "SSL_read")
    SSL_write = <Write> dlsym(library, "SSL_write")
    SSL_get_error = <GetError> dlsym(library, "SSL_get_error")
    SSL_get_rbio = <GetBuffer> dlsym(library, "SSL_get_rbio")
    SSL_get_wbio = <GetBuffer> dlsym(library, "SSL_get_wbio")
    SSL_get_ex_data = <GetData> dlsym(library, "SSL_get_ex_data")
    SSL_get_servername = <GetName> dlsym(library, "SSL_get_servername")
    BIO_read = <Read> dlsym(library, "BIO_read")
    BIO_write = <Write> dlsym(library, "BIO_write")
    BIO_ctrl = <Control> dlsym(library, "BIO_ctrl")
    ERR_clear_error = <ClearErrors> dlsym(library, "ERR_clear_error")
    _is_found = (
        SSL_read != NULL and SSL_write != NULL and SSL_get_error != NULL and SSL_get_rbio != NULL
        and SSL_get_wbio != NULL and SSL_get_ex_data != NULL and BIO_read != NULL and BIO_write != NULL
        and BIO_ctrl != NULL and ERR_clear_error != NULL and SSL_get_servername != NULL
    )
    return _is_found


cdef struct SslSocket:  # the first fields of the ssl module's C object
    PyObject head
    PyObject* socket
    void* ssl


cdef class SslHandle:
    """One connection's OpenSSL handle, taken from its `ssl.SSLObject`."""

    def __init__(self, ssl_object):
        cdef object inner = ssl_object._sslobj
        cdef void* ssl
        self._owner = inner
        if _find():
            ssl = (<SslSocket*> <PyObject*> inner).ssl
            if SSL_get_ex_data(ssl, 0) == <void*> <PyObject*> inner:
                self.ssl = ssl

    @property
    def is_direct(self) -> bool:
        """Whether OpenSSL can be called directly."""
        return self.ssl != NULL

    @property
    def server_name(self) -> bytes:
        """The name that the client gave in its handshake (SNI); empty if none is known."""
        cdef const char* name = SSL_get_servername(self.ssl, TLSEXT_NAMETYPE_HOST_NAME) if self.ssl != NULL else NULL
        return b"" if name == NULL else <bytes> name


cdef ssize_t receive(void* ssl, int fd, char* data, size_t capacity) noexcept nogil:
    """Like recv(2): returns the bytes of all complete records, 0 at EOF, or -1 and EAGAIN if there are none.

    `capacity` is at least CAPACITY_BYTES_MIN. No more is read than fits, because epoll cannot report what OpenSSL holds.
    """
    cdef char[RAW_BYTES] raw
    cdef size_t wanted = min(<size_t> RAW_BYTES, capacity - RECORD_BYTES_MAX), total = 0
    cdef ssize_t got
    cdef int count, failure
    cdef char* pending
    while True:
        if BIO_ctrl(SSL_get_rbio(ssl), BIO_CTRL_INFO, 0, &pending) <= 0:  # else input came with the handshake
            got = recv(fd, raw, wanted, MSG_DONTWAIT)
            if got <= 0:
                return got
            BIO_write(SSL_get_rbio(ssl), raw, <int> got)
        ERR_clear_error()
        while True:
            count = SSL_read(ssl, data + total, <int> (capacity - total))
            if count <= 0:
                break
            total += count
        failure = SSL_get_error(ssl, count)
        send_encrypted(ssl, fd)  # OpenSSL may have output of its own
        if total:
            if failure == SSL_ERROR_ZERO_RETURN:
                shutdown(fd, SHUT_RD)  # makes epoll report the end of the stream
            return total
        if failure == SSL_ERROR_ZERO_RETURN:
            return 0
        if failure != SSL_ERROR_WANT_READ:
            (&errno)[0] = ECONNABORTED
            return -1


cdef ssize_t send_all(void* ssl, int fd, const char* data, size_t size, size_t* begun) noexcept nogil:
    """Like send(2). The first `begun` unsent bytes are already encrypted and must be sent unchanged."""
    cdef size_t sent = 0, portion, done
    cdef int count
    begun[0] = 0
    while sent < size:
        portion = min(size - sent, <size_t> ENCRYPT_BYTES)
        done = 0
        ERR_clear_error()
        while done < portion:
            count = SSL_write(ssl, data + sent + done, <int> (portion - done))
            if count <= 0:
                (&errno)[0] = ECONNABORTED
                return -1
            done += count
        if not send_encrypted(ssl, fd):
            if errno != EAGAIN and errno != EINTR:
                return -1
            begun[0] = portion
            return sent
        sent += portion
    return sent


cdef bint send_encrypted(void* ssl, int fd) noexcept nogil:
    """Sends the encrypted output; True if all of it was sent, otherwise errno says why."""
    cdef void* buffer = SSL_get_wbio(ssl)
    cdef char[SCRATCH_BYTES] scratch
    cdef char* data = NULL
    cdef long left = BIO_ctrl(buffer, BIO_CTRL_INFO, 0, &data)
    cdef ssize_t sent
    while left > 0:
        sent = send(fd, data, left, MSG_NOSIGNAL | MSG_DONTWAIT)
        if sent < 0:
            return False
        while sent > 0:
            sent -= BIO_read(buffer, scratch, <int> min(sent, <ssize_t> SCRATCH_BYTES))
        left = BIO_ctrl(buffer, BIO_CTRL_INFO, 0, &data)
    return True
