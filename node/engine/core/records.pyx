# cython: language_level=3, boundscheck=False, wraparound=False
"""Creates and frees records, and converts their values to Python objects: see records.pxd.

A small hash may refer to a template, and a compressed string to a dictionary. The functions here count their users, so never
duplicate a record with memcpy.
"""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport int64_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcpy, memmove, memset

from node.engine.core.bounds cimport bounded
from node.engine.core.dictionaries cimport COMPRESSED, count_compressed
from node.engine.core.memory cimport block_bytes, give_block, take_block
from node.engine.core.references cimport release_references
from node.engine.core.templates cimport SMALL_HASH, count_user
from node.engine.core.values cimport shared


cdef enum:
    SHORT_VALUE_MAX = 65535


cdef size_t record_bytes(const char* record) noexcept nogil:
    """The memory of a record."""
    return block_bytes(content_bytes(record))


cdef inline char* _bare_record(
    const char* key, size_t key_size, int kind, size_t value_size, int64_t expire_at_ms, char* old
) noexcept nogil:
    """Like `new_record`, but leaves the value unwritten."""
    cdef bint is_long = key_size > 255 or value_size > SHORT_VALUE_MAX
    cdef size_t head = LONG_HEAD_BYTES if is_long else SHORT_HEAD_BYTES
    cdef size_t size = head + (EXPIRY_BYTES if expire_at_ms else 0) + ((kind & HAS_LRU) >> 3) + key_size + value_size
    cdef char* record = old
    cdef uint32_t long_key = <uint32_t> key_size
    if old == NULL or record_bytes(old) != block_bytes(size):
        record = take_block(size)
        if old != NULL:
            give_block(old, record_bytes(old))
    else:
        bounded(record, size)
    record[0] = <char> (kind | (LONG if is_long else 0) | (TIMED if expire_at_ms else 0))
    if is_long:
        memcpy(record + 4, &long_key, 4)
    else:
        record[1] = <char> key_size
    _set_value_bytes(record, value_size)
    if expire_at_ms:
        memcpy(record + head, &expire_at_ms, EXPIRY_BYTES)
        head += EXPIRY_BYTES
    if kind & HAS_LRU:
        memset(record + head, 0, LRU_BYTES)
        head += LRU_BYTES
    if key_size:
        memcpy(record + head, key, key_size)
    return record


cdef inline void _set_value_bytes(char* record, size_t size) noexcept nogil:
    cdef uint16_t short_size = <uint16_t> size
    cdef uint64_t long_size = size
    if record[0] & LONG:
        memcpy(record + 8, &long_size, 8)
    else:
        memcpy(record + 2, &short_size, 2)


cdef inline void _write_value(char* record, int kind, const char* value, size_t size) noexcept nogil:
    memcpy(value_of(record), value, size)
    if kind & (KIND | TYPE) == SMALL_HASH:
        count_user(value, 1)
    elif kind & (KIND | TYPE) == COMPRESSED:
        count_compressed(value, size, 1)


cdef char* new_record(
    const char* key, size_t key_size, int kind, const char* value, size_t value_size, int64_t expire_at_ms, char* old
) noexcept nogil:
    """Creates a record. `kind` includes the TYPE bits; `expire_at_ms` is 0 for no expiry time. With HAS_LRU in
    `kind`, the record gets LRU/LFU data, set to 0.

    The record `old` (may be NULL) is reused if it has the right size, and freed otherwise. It must not hold
    a big value, a hash or a compressed string. `key` and `value` must not point into it, and may be NULL if empty. The
    record takes over a reference in `value`.
    """
    cdef char* record = _bare_record(key, key_size, kind, value_size, expire_at_ms, old)
    if value_size:
        _write_value(record, kind, value, value_size)
    return record


cdef char* changed_record(const char* old, int kind, const char* value, size_t value_size) noexcept nogil:
    """A new record with the key, expiry time and LRU/LFU data of `old` and another value; `old` is unchanged.

    If `value` is NULL, the caller writes the value afterwards.
    """
    cdef char* record = _bare_record(
        key_of(old), key_bytes(old), kind | (old[0] & HAS_LRU), value_size,
        expiry_of(old) if old[0] & TIMED else 0, NULL
    )
    if record[0] & HAS_LRU:
        write_lru(record, lru_of(old))
    if value != NULL:
        _write_value(record, kind, value, value_size)
    return record


cdef char* stretched_record(char* old, size_t position, size_t gone, size_t more) noexcept nogil:
    """Replaces `gone` bytes at offset `position` of the value with `more` bytes, which the caller then writes.

    Returns the resulting record; `old` must not be used again.
    """
    cdef char* value = value_of(old)
    cdef size_t size = value_bytes(old), rest = size - position - gone
    cdef char* record
    size += more - gone
    if block_bytes(value + size - old) == record_bytes(old) and (old[0] & LONG or size <= SHORT_VALUE_MAX):
        bounded(old, record_bytes(old))
        memmove(value + position + more, value + position + gone, rest)
        _set_value_bytes(old, size)
        return bounded(old, value + size - old)
    record = changed_record(old, old[0] & (KIND | TYPE), NULL, size)
    memcpy(value_of(record), value, position)
    memcpy(value_of(record) + position + more, value + position + gone, rest)
    give_block(old, record_bytes(old))
    return record


cdef char* timed_record(char* old, int64_t expire_at_ms) noexcept nogil:
    """The record `old` with a new expiry time, 0 for none; `old` must not be used again."""
    cdef char* record
    if old[0] & TIMED and expire_at_ms:
        memcpy(old + (LONG_HEAD_BYTES if old[0] & LONG else SHORT_HEAD_BYTES), &expire_at_ms, EXPIRY_BYTES)
        return old
    record = _bare_record(key_of(old), key_bytes(old), old[0] & (KIND | TYPE | HAS_LRU), value_bytes(old), expire_at_ms, NULL)
    memcpy(value_of(record), value_of(old), value_bytes(old))
    if record[0] & HAS_LRU:
        write_lru(record, lru_of(old))
    give_block(old, record_bytes(old))
    return record


cdef char* record_with_lru(char* old) noexcept nogil:
    """Adds LRU/LFU data, set to 0, to a record that lacks HAS_LRU. Returns the new record and frees `old`."""
    cdef size_t head = key_of(old) - old, rest = key_bytes(old) + value_bytes(old)
    cdef char* record = take_block(head + LRU_BYTES + rest)
    memcpy(record, old, head)
    memset(record + head, 0, LRU_BYTES)
    memcpy(record + head + LRU_BYTES, old + head, rest)
    give_block(old, record_bytes(old))
    record[0] |= HAS_LRU
    return record


cdef void share_value(const char* record) noexcept nogil:
    """Adds a reference to the record's big value, if any, for another record with the same value."""
    if is_big(record):
        shared(big_value(record))


cdef void free_record(char* record) noexcept nogil:
    """Frees a record and releases its big value, if any."""
    release_references(record)
    give_block(record, record_bytes(record))


cdef object value_object(const char* record):
    """The value as a Python object: `bytes`, `int`, … Not for the engine's registered types (values.pyx)."""
    cdef int kind = record[0] & KIND
    if kind == STRING:
        return PyBytes_FromStringAndSize(value_of(record), value_bytes(record))
    if kind == INTEGER:
        return integer_of(record)
    if kind == DOUBLE:
        return double_of(record)
    return True
