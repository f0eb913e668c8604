"""What the event loop uses of OpenSSL: see openssl.pyx."""

cdef enum:
    CAPACITY_BYTES_MIN = 36864  # twice the longest TLS record

cdef ssize_t receive(void* ssl, int fd, char* data, size_t capacity) noexcept nogil
cdef ssize_t send_all(void* ssl, int fd, const char* data, size_t size, size_t* begun) noexcept nogil
cdef bint send_encrypted(void* ssl, int fd) noexcept nogil


cdef class SslHandle:
    cdef void* ssl  # NULL if OpenSSL cannot be called directly
    cdef object _owner
