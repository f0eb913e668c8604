"""A record is one key with its value in one allocation, without a Python object for either.

    head        kind and flags, lengths of key and value: 4 bytes, 16 where a length does not fit
    expiry      8 bytes, Unix milliseconds, only with TIMED
    lru         4 bytes of access data (LRU or LFU), only with HAS_LRU: see use_clock
    key
    value       a string's bytes; 8 bytes of an integer or a double; a small collection; or a reference to a big value
                (values.pxd), which the record owns

Only the start of a record is aligned. With a key and a string of ten letters each it takes 24 bytes;
with a set member of ten letters, 16.
"""

from libc.stdint cimport int64_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcpy

from node.engine.core.values cimport Value

cdef enum:
    STRING = 0  # its bytes are in the record
    INTEGER = 1
    DOUBLE = 2
    TRUE = 3  # the value of a set member; takes no space
    OTHER = 4  # a small value of another type; TYPE says which
    VALUE = 5  # a big value, which the record refers to
    PACKED = 6  # a small collection of strings; TYPE says which
    INTS = 7  # a small set of integers; TYPE says how wide they are
    KIND = 7
    TIMED = 8  # has an expiry time; the flag's value is also the expiry time's size
    LONG = 16  # the lengths take 4 and 8 bytes
    HAS_LRU = 32  # has space for LRU/LFU data
    TYPE = 192
    EDITED = 64  # a STRING that was partly modified; Redis shows this in the encoding

    SHORT_HEAD_BYTES = 4
    LONG_HEAD_BYTES = 16
    EXPIRY_BYTES = 8
    LRU_BYTES = 4
    STRING_BYTES_MAX = 16384  # of a string that is copied into its record


cdef inline size_t key_bytes(const char* record) noexcept nogil:
    cdef uint32_t size
    if record[0] & LONG:
        memcpy(&size, record + 4, 4)
        return size
    return <unsigned char> record[1]


cdef inline size_t value_bytes(const char* record) noexcept nogil:
    """The length of the value as stored in the record."""
    cdef uint64_t size
    cdef uint16_t short_size
    if record[0] & LONG:
        memcpy(&size, record + 8, 8)
        return size
    memcpy(&short_size, record + 2, 2)
    return short_size


cdef inline const char* key_of(const char* record) noexcept nogil:
    cdef size_t head = LONG_HEAD_BYTES if record[0] & LONG else SHORT_HEAD_BYTES
    return record + head + (record[0] & TIMED) + ((record[0] & HAS_LRU) >> 3)


cdef inline char* value_of(const char* record) noexcept nogil:
    return <char*> key_of(record) + key_bytes(record)


cdef inline size_t content_bytes(const char* record) noexcept nogil:
    """The record's length, before the allocator rounds it up."""
    return value_of(record) + value_bytes(record) - record


cdef inline int64_t integer_of(const char* record) noexcept nogil:
    """The value of an INTEGER record."""
    cdef int64_t value
    memcpy(&value, value_of(record), 8)
    return value


cdef inline double double_of(const char* record) noexcept nogil:
    """The value of a DOUBLE record."""
    cdef double value
    memcpy(&value, value_of(record), 8)
    return value


cdef inline bint is_big(const char* record) noexcept nogil:
    """Whether the record is a VALUE, a reference to a big value."""
    return record[0] & KIND == VALUE


cdef inline Value* big_value(const char* record) noexcept nogil:
    """The big value that a VALUE record refers to."""
    cdef Value* value
    memcpy(&value, value_of(record), 8)
    return value


cdef inline int64_t expiry_of(const char* record) noexcept nogil:
    """The expiry time of a TIMED record."""
    cdef int64_t expire_at_ms
    memcpy(&expire_at_ms, record + (LONG_HEAD_BYTES if record[0] & LONG else SHORT_HEAD_BYTES), 8)
    return expire_at_ms


cdef inline uint32_t lru_of(const char* record) noexcept nogil:
    """The record's LRU/LFU data, or 0 if it has none."""
    cdef uint32_t lru = 0
    if record[0] & HAS_LRU:
        memcpy(&lru, key_of(record) - LRU_BYTES, LRU_BYTES)
    return lru


cdef inline void write_lru(char* record, uint32_t lru) noexcept nogil:
    """Sets the LRU/LFU data of a record with HAS_LRU."""
    memcpy(<char*> key_of(record) - LRU_BYTES, &lru, LRU_BYTES)


cdef char* new_record(
    const char* key, size_t key_size, int kind, const char* value, size_t value_size, int64_t expire_at_ms, char* old
) noexcept nogil
cdef char* changed_record(const char* old, int kind, const char* value, size_t value_size) noexcept nogil
cdef char* stretched_record(char* old, size_t position, size_t gone, size_t more) noexcept nogil
cdef char* timed_record(char* old, int64_t expire_at_ms) noexcept nogil
cdef char* record_with_lru(char* old) noexcept nogil
cdef size_t record_bytes(const char* record) noexcept nogil
cdef void share_value(const char* record) noexcept nogil
cdef void free_record(char* record) noexcept nogil
cdef object value_object(const char* record)
