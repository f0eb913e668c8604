# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Parses a socket's bytes into the arguments of a request."""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.object cimport PyObject
from libc.errno cimport EAGAIN, ECONNABORTED, errno
from libc.stdint cimport int64_t, uint64_t
from libc.string cimport memchr, memcpy

from node.compiled.attributes cimport read
from node.compiled.natives cimport find
from node.tls.openssl cimport CAPACITY_BYTES_MIN, SslHandle, receive
from node.compiled.places cimport at, fd_of
from node.compiled.plane cimport ODD, READ_BYTES, REQUEST, UNFINISHED, ARG_BYTES_MAX, Native, Plane, is_keyless
from node.compiled.request cimport ARGS_MAX
from node.engine.keyspace.slots cimport table_at
from node.engine.keyspace.partition cimport Table
from node.engine.crc16 cimport slot_of
from node.engine.table cimport Bucket, bucket_of, hash_of, place_of as position_in, prefetch, record_at


cdef extern from "<sys/socket.h>" nogil:
    ssize_t recv(int fd, void* buffer, size_t size, int flags)

cdef enum:
    BATCH = 16  # requests whose records are prefetched together


cdef int parse(Plane plane, size_t* position, size_t end) noexcept:
    """Parses the request at offset `position` and advances `position` past it."""
    cdef const char* data = plane._input
    cdef size_t here = position[0]
    cdef int64_t number = 0
    cdef int arg, found
    if data[here] != c"*":
        return ODD
    arg = header(data, &here, end, &number)
    if arg != REQUEST:
        return arg
    if number > ARGS_MAX:
        return ODD
    plane.argc = <int> number
    for arg in range(plane.argc):
        if here == end:
            return UNFINISHED
        if data[here] != c"$":
            return ODD
        found = header(data, &here, end, &number)
        if found != REQUEST:
            return found
        if number > ARG_BYTES_MAX:
            return ODD  # Python's parser enforces the limit and copies a long argument only once
        if here + number + 2 > end:
            plane.missing = here + number + 2 - end
            return UNFINISHED
        plane.argv[arg] = data + here
        plane.sizes[arg] = number
        here += number
        if data[here] != c"\r" or data[here + 1] != c"\n":
            return ODD
        here += 2
    position[0] = here
    return REQUEST


cdef int header(const char* data, size_t* position, size_t end, int64_t* number) noexcept:
    """Parses a length of up to nine digits after the type byte at `position`, and advances past the line."""
    cdef size_t here = position[0] + 1, start = here
    cdef int64_t value = 0
    cdef int digit
    while here < end:
        digit = <unsigned char> data[here] - 48
        if digit < 0 or digit > 9:
            break
        value = value * 10 + digit
        here += 1
    if here - start > 9:
        return ODD
    if here + 2 > end:
        return UNFINISHED if here == end or data[here] == c"\r" else ODD
    if here == start or data[here] != c"\r" or data[here + 1] != c"\n":
        return ODD
    if here - start > 1 and data[start] == c"0":
        return ODD
    number[0] = value
    position[0] = here + 2
    return REQUEST


cdef list args_of(Plane plane):
    """The current request as a list of `bytes`."""
    cdef int arg
    return [PyBytes_FromStringAndSize(plane.argv[arg], plane.sizes[arg]) for arg in range(plane.argc)]


cdef ssize_t receive_once(object connection, char* data) except -2:
    """Like recv(2) into a buffer of READ_BYTES, with or without TLS."""
    cdef SslHandle tls = <object> read(connection, at.connection_ssl)
    cdef int fd = fd_of(connection)
    cdef bint is_drained
    cdef object received
    if tls is None:
        return recv(fd, data, READ_BYTES, 0)
    if tls.ssl != NULL:
        return receive(tls.ssl, fd, data, READ_BYTES, &is_drained)
    try:
        received = connection.socket.recv(READ_BYTES - CAPACITY_BYTES_MIN)
    except OSError as failed:
        (&errno)[0] = failed.errno or ECONNABORTED if not isinstance(failed, BlockingIOError) else EAGAIN
        return -1
    memcpy(data, PyBytes_AS_STRING(received), PyBytes_GET_SIZE(received))
    return PyBytes_GET_SIZE(received)


cdef bint may_end(const char* data, size_t position, size_t end) noexcept:
    """Whether the transaction may be complete, or its client may be waiting for replies.

    True if the input from `position` on contains EXEC (case-insensitive) or stops at the end of a request.
    """
    cdef const char* found
    if data[end - 1] == c"\n":
        return True
    while position < end:
        found = <const char*> memchr(data + position, c"\r", end - position)
        if found == NULL:
            return False
        position = found - data + 1
        found -= 5
        if (
            found[0] == c"\n"
            and found[1] | 0x20 == c"e"
            and found[2] | 0x20 == c"x"
            and found[3] | 0x20 == c"e"
            and found[4] | 0x20 == c"c"
        ):
            return True
    return False


cdef size_t prefetch_requests(Plane plane, size_t position, size_t end) noexcept:
    """Prefetches the first key of each of the next requests, like `prefetch`; returns their end offset."""
    cdef const char* keys[BATCH]
    cdef size_t[BATCH] sizes
    cdef int[BATCH] slots
    cdef uint64_t[BATCH] hashes
    cdef int number, count = 0, arg = 0
    cdef Native native
    cdef PyObject* found
    cdef Bucket* bucket
    while count < BATCH and position < end and parse(plane, &position, end) == REQUEST:
        if not arg:  # the other requests probably have the same command
            native = find(plane) if plane.argc else None
            arg = 3 if native is not None and is_keyless(native) else 1  # scripts
        if plane.argc > arg:
            keys[count], sizes[count] = plane.argv[arg], plane.sizes[arg]
            slots[count] = slot_of(keys[count], sizes[count])
            prefetch(table_at(plane.slots, slots[count]))
            count += 1
    for number in range(count):
        found = table_at(plane.slots, slots[number])
        if found != NULL:
            hashes[number] = hash_of(keys[number], sizes[number])
            prefetch(bucket_of(&(<Table> found).data, hashes[number]))
    for number in range(count):
        found = table_at(plane.slots, slots[number])
        if found != NULL:
            bucket = bucket_of(&(<Table> found).data, hashes[number])
            prefetch(record_at(&bucket.entries[position_in(hashes[number], bucket.capacity)]))
    plane._stats.approached_batches += 1
    plane._stats.approached_keys += count
    return position
