"""Hashes as values: see value.pyx."""

from libc.stdint cimport int64_t, uint32_t
from libc.string cimport memcmp, memcpy

from node.engine.core.items cimport LONG_ITEM, read_item, skip_item
from node.engine.core.limits cimport Limits
from node.engine.core.records cimport (
    KIND, PACKED, TIMED, TYPE, big_value, expiry_of, is_big, key_bytes, key_of, value_bytes, value_of,
)
from node.engine.request cimport Key
from node.engine.core.table cimport Table, following
from node.engine.core.values cimport Type, Value
from node.engine.core.ranking cimport Ranking, entries_of

cdef enum:
    SMALL_HASH = PACKED | 64  # kind and type bits of a record with a small hash

    COUNT_BYTES = 4
    EXPIRY_BYTES = 8
    HAS_EXPIRIES = 0x80000000  # in the count of a small hash


cdef struct BigHash:
    Value head
    Table table  # fields to strings; the record of a field that expires is TIMED
    Ranking expiring  # the fields that expire, by expiry time


cdef struct Field:
    const char* name
    size_t name_size
    const char* text  # its value
    size_t size
    int64_t expire_at_ms  # Unix time, 0: none


cdef struct Cursor:  # iterates over fields
    int64_t hidden_ms  # fields that expire by this time are skipped; 0: skip none
    const Table* table  # NULL for a small hash
    size_t bucket, position
    const char* item
    const char* end
    const char* expiries  # NULL: there are none


cdef Type hash_type


cdef inline bint is_hash(const char* record) noexcept nogil:
    return record[0] & (KIND | TYPE) == SMALL_HASH or (is_big(record) and big_value(record).type == &hash_type)


cdef inline BigHash* big_hash(const char* record) noexcept nogil:
    return <BigHash*> big_value(record)


# Small hashes


cdef inline uint32_t count_arg(const char* record) noexcept nogil:
    """The number of fields, including the HAS_DEADLINES flag."""
    cdef uint32_t count
    memcpy(&count, value_of(record), COUNT_BYTES)
    return count


cdef inline size_t small_count(const char* record) noexcept nogil:
    return count_arg(record) & ~<uint32_t> HAS_EXPIRIES


cdef inline bint has_small_expiries(const char* record) noexcept nogil:
    return count_arg(record) & HAS_EXPIRIES != 0


cdef inline const char* first_item(const char* record) noexcept nogil:
    return value_of(record) + COUNT_BYTES


cdef inline const char* items_end(const char* record) noexcept nogil:
    """The end of the last value. The expiry times, if any, start there."""
    cdef const char* end = value_of(record) + value_bytes(record)
    return end - EXPIRY_BYTES * (small_count(record) + 1) if has_small_expiries(record) else end


cdef inline int64_t expiry_at(const char* expiries, size_t position) noexcept nogil:
    cdef int64_t expire_at_ms
    memcpy(&expire_at_ms, expiries + EXPIRY_BYTES * position, EXPIRY_BYTES)
    return expire_at_ms


cdef inline const char* find_name(const char* item, const char* end, const char* name, size_t size, size_t* position) noexcept nogil:
    """The item of the field `name` before `end`, or NULL. Sets `position` to the field's index."""
    cdef size_t before = 0, found_size
    cdef const char* found
    cdef const char* behind
    if 0 < size < LONG_ITEM:
        while item < end:
            # Compare the last byte first: fields of one hash often share a prefix.
            if <unsigned char> item[0] == size and item[size] == name[size - 1] and memcmp(item + 1, name, size - 1) == 0:
                position[0] = before
                return item
            item = skip_item(skip_item(item))
            before += 1
        return NULL
    while item < end:
        behind = read_item(item, &found, &found_size)
        if found_size == size and memcmp(found, name, size) == 0:
            position[0] = before
            return item
        item = skip_item(behind)
        before += 1
    return NULL


# Any hash


cdef inline Py_ssize_t hash_length(const char* record) noexcept nogil:
    """The number of fields, including expired ones."""
    return big_hash(record).table.count if is_big(record) else <Py_ssize_t> small_count(record)


cdef inline int64_t next_expiry(const char* record) noexcept nogil:
    """The earliest expiry time of any field, 0 if there is none."""
    if is_big(record):
        return <int64_t> entries_of(&big_hash(record).expiring.chunks[0])[0].score if big_hash(record).expiring.count else 0
    return expiry_at(value_of(record) + value_bytes(record) - EXPIRY_BYTES, 0) if has_small_expiries(record) else 0


cdef inline bint next_field(Cursor* cursor, Field* field) noexcept nogil:
    """Reads the next field and advances the cursor; False at the end."""
    cdef const char* record
    while True:
        field.expire_at_ms = 0
        if cursor.table != NULL:
            record = following(cursor.table, &cursor.bucket, &cursor.position)
            if record == NULL:
                return False
            field.name, field.name_size = key_of(record), key_bytes(record)
            field.text, field.size = value_of(record), value_bytes(record)
            if record[0] & TIMED:
                field.expire_at_ms = expiry_of(record)
        else:
            if cursor.item == cursor.end:
                return False
            cursor.item = read_item(read_item(cursor.item, &field.name, &field.name_size), &field.text, &field.size)
            if cursor.expiries != NULL:
                field.expire_at_ms = expiry_at(cursor.expiries, 0)
                cursor.expiries += EXPIRY_BYTES
        if not 0 < field.expire_at_ms <= cursor.hidden_ms:
            return True


cdef void open_cursor(Cursor* cursor, const char* record, int64_t hidden_ms) noexcept nogil
cdef bint find_field(const char* record, const char* name, size_t size, Field* field) noexcept nogil
cdef size_t due_count(const char* record, int64_t now_ms) noexcept nogil
cdef bint next_due(const char* record, int64_t now_ms, Field* field) noexcept nogil

cdef bint set_field(
    Key* key, const Limits* limits, const char* name, size_t size, const char* text, size_t text_size, bint keeps_expiry
) noexcept nogil
cdef bint remove_field(Key* key, const char* name, size_t size) noexcept nogil
cdef void set_field_expiry(Key* key, const char* name, size_t size, int64_t expire_at_ms) noexcept nogil
cdef void make_big(Key* key) noexcept nogil

cdef BigHash* new_hash() noexcept nogil
cdef bint put_new_field(BigHash* hash, const Field* field) noexcept nogil
cdef void order_expiries(BigHash* hash) noexcept nogil
