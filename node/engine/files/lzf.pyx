# cython: language_level=3, boundscheck=False, wraparound=False
"""LZF, the string compression of RDB: see `node.formats.rdb.lzf`, which also has all error messages.

One hash table, shared by all strings, records where each three-byte sequence was last seen. Positions keep
counting from string to string, so the table need not be cleared for a short string.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport uint32_t, uint64_t
from libc.string cimport memcpy, memset

from node.base.parallel cimport THREADS_MAX, thread_number


cdef extern from *:
    int trailing_zeros "__builtin_ctzll"(unsigned long long number) nogil


cdef enum:
    LITERALS_MAX = 32
    DISTANCE_MAX = 8192
    COPY_MIN = 3
    COPY_MAX = 264
    GAIN_MIN = 4
    PATIENCE_BITS = 4  # positions without a match before the stride grows by one
    PATIENCE_MAX = 1024  # then the stride is 1 again
    POSITIONS_BITS = 13
    STRIDE = 16  # copying this many bytes is as fast as copying one


cdef struct History:  # of a thread
    uint64_t passed  # position of the next string, out of reach of all earlier ones; 0: there was none
    uint32_t[1 << POSITIONS_BITS] seen


cdef History[THREADS_MAX] _histories


cdef inline uint32_t _three(const unsigned char* at) noexcept nogil:
    """The three bytes at `at`. Also reads a fourth."""
    cdef uint32_t arg
    memcpy(&arg, at, 4)
    return arg & 0xFFFFFF


cdef inline size_t _common_length(const unsigned char* first, const unsigned char* second, size_t most) noexcept nogil:
    cdef size_t size = COPY_MIN
    cdef uint64_t one, other
    while size + 8 <= most:
        memcpy(&one, first + size, 8)
        memcpy(&other, second + size, 8)
        if one != other:
            return size + (trailing_zeros(one ^ other) >> 3)
        size += 8
    while size < most and first[size] == second[size]:
        size += 1
    return size


cdef inline void _copy(unsigned char* out, const unsigned char* source, size_t count, size_t readable, size_t capacity) noexcept nogil:
    """Copies `count` bytes, or more if `readable` and `capacity` allow it."""
    if count <= STRIDE <= readable and STRIDE <= capacity:
        memcpy(out, source, STRIDE)
    else:
        memcpy(out, source, count)


cdef inline unsigned char* _put_literals(
    unsigned char* out, const unsigned char* limit, const unsigned char* data, size_t size, size_t readable
) noexcept nogil:
    cdef size_t part
    while size:
        part = min(size, <size_t> LITERALS_MAX)
        out[0] = <unsigned char> (part - 1)
        _copy(out + 1, data, part, readable, limit - out)
        out += part + 1
        data += part
        size -= part
        readable -= part
    return out


cdef inline unsigned char* _put_copy(unsigned char* out, size_t distance, size_t size) noexcept nogil:
    distance -= 1
    size -= 2
    if size < 7:
        out[0] = <unsigned char> (size << 5 | distance >> 8)
    else:
        out[0] = <unsigned char> (7 << 5 | distance >> 8)
        out[1] = <unsigned char> (size - 7)
        out += 1
    out[1] = <unsigned char> distance
    return out + 2


cdef inline size_t _literals_bytes(size_t size) noexcept nogil:
    return size + (size + LITERALS_MAX - 1) // LITERALS_MAX


cdef size_t pack(const unsigned char* data, size_t size, unsigned char* out) noexcept nogil:
    """Compresses into `out`, of capacity `size`; returns the length, or 0 if it saves fewer than 4 bytes.

    Only for the threads that run commands.
    """
    cdef unsigned char* start = out
    cdef unsigned char* limit
    cdef size_t at = 0, literals = 0, patience = 1 << PATIENCE_BITS, distance, copied, position
    cdef uint64_t base
    cdef uint32_t arg
    cdef History* history = &_histories[thread_number()]
    if size < MIN_LENGTH:
        return 0
    if not history.passed or (history.passed + size) >> 32:
        memset(history.seen, 0, sizeof(history.seen))
        history.passed = DISTANCE_MAX + 1
    base = history.passed
    history.passed += size + DISTANCE_MAX
    limit = out + size - GAIN_MIN
    while at + COPY_MIN < size:
        arg = _three(data + at)
        position = <uint32_t> (arg * <uint32_t> 2654435761) >> (32 - POSITIONS_BITS)
        distance = base + at - history.seen[position]
        history.seen[position] = <uint32_t> (base + at)
        if distance > DISTANCE_MAX or _three(data + at - distance) != arg:
            at += patience >> PATIENCE_BITS
            patience = patience + 1 if patience < PATIENCE_MAX else 1 << PATIENCE_BITS
            continue
        copied = _common_length(data + at - distance, data + at, min(<size_t> COPY_MAX, size - at))
        if out + _literals_bytes(at - literals) + (2 if copied < 9 else 3) > limit:
            return 0
        out = _put_literals(out, limit, data + literals, at - literals, size - literals)
        out = _put_copy(out, distance, copied)
        at += copied
        literals = at
        patience = 1 << PATIENCE_BITS
    if out + _literals_bytes(size - literals) > limit:
        return 0
    return _put_literals(out, limit, data + literals, size - literals, size - literals) - start


cdef size_t pack_piece(const unsigned char* data, size_t size, unsigned char* out) noexcept nogil:
    """Like `pack`, but never fails, so `out` needs twice the capacity. Packed pieces can be concatenated."""
    return pack(data, size, out) or <size_t> (_put_literals(out, out + 2 * size - 1, data, size, size) - out)


cdef bint unpack(const unsigned char* data, size_t size, unsigned char* out, size_t length) noexcept nogil:
    """Decompresses `data` into `out`; True if that gives exactly `length` bytes."""
    cdef const unsigned char* end = data + size
    cdef const unsigned char* source
    cdef size_t made = 0, count, distance, at
    while data < end:
        count = data[0]
        data += 1
        if count < LITERALS_MAX:
            count += 1
            if count > <size_t> (end - data) or count > length - made:
                return False
            _copy(out + made, data, count, end - data, length - made)
            data += count
        else:
            distance = (count & 31) << 8
            count = (count >> 5) + 2
            if end - data < (2 if count == 9 else 1):
                return False
            if count == 9:
                count += data[0]
                data += 1
            distance += data[0] + 1
            data += 1
            if distance > made or count > length - made:
                return False
            source = out + made - distance
            if distance >= count:
                _copy(out + made, source, count, distance, length - made)
            else:
                for at in range(count):  # an overlapping copy repeats its own output
                    out[made + at] = source[at]
        made += count
    return made == length


def compress(bytes data not None):
    """As `node.formats.rdb.lzf.compress`."""
    cdef size_t size = PyBytes_GET_SIZE(data)
    cdef bytes out
    if size < MIN_LENGTH:
        return None
    out = PyBytes_FromStringAndSize(NULL, size)
    size = pack(<const unsigned char*> PyBytes_AS_STRING(data), size, <unsigned char*> PyBytes_AS_STRING(out))
    return out[:size] if size else None


def decompress(bytes data not None, uint64_t length):
    """Decompresses `data`; None unless that gives exactly `length` bytes."""
    cdef size_t size = PyBytes_GET_SIZE(data)
    cdef bytes out
    if length > size * EXPANSION_MAX:
        return None
    out = PyBytes_FromStringAndSize(NULL, length)
    if not unpack(<const unsigned char*> PyBytes_AS_STRING(data), size, <unsigned char*> PyBytes_AS_STRING(out), length):
        return None
    return out
