"""Hashes as values: see value.pyx."""

from libc.stdint cimport int64_t

from node.engine.core.items cimport read_item
from node.engine.core.limits cimport Limits
from node.engine.core.records cimport (
    KIND, TIMED, TYPE, big_value, expiry_of, is_big, key_bytes, key_of, value_bytes, value_of,
)
from node.engine.request cimport Key
from node.engine.core.table cimport Table, following
from node.engine.core.values cimport Type, Value
from node.engine.core.ranking cimport Ranking, entries_of
from node.engine.core.templates cimport SMALL_HASH
from node.engine.hashes.packed cimport (
    AS_HASHTABLE, EXPIRY_BYTES, GAP, HAS_EXPIRIES, code_at, expiry_at, has_flag, packed_count, read_value,
)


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
    const char* item  # the next name
    const char* end
    const char* shared  # a small hash with a template, else NULL
    const char* text  # its next value
    size_t index  # of that value
    const char* expiries  # NULL: there are none


cdef Type hash_type


cdef inline bint is_hash(const char* record) noexcept nogil:
    return record[0] & (KIND | TYPE) == SMALL_HASH or (is_big(record) and big_value(record).type == &hash_type)


cdef inline BigHash* big_hash(const char* record) noexcept nogil:
    return <BigHash*> big_value(record)


cdef inline bint is_listpack(const char* record) noexcept nogil:
    """Whether OBJECT ENCODING and files show the hash as a listpack."""
    return not is_big(record) and not has_flag(record, AS_HASHTABLE)


cdef inline Py_ssize_t hash_length(const char* record) noexcept nogil:
    """The number of fields, including expired ones."""
    return big_hash(record).table.count if is_big(record) else <Py_ssize_t> packed_count(value_of(record))


cdef inline int64_t next_expiry(const char* record) noexcept nogil:
    """The earliest expiry time of any field, 0 if there is none."""
    if is_big(record):
        return <int64_t> entries_of(&big_hash(record).expiring.chunks[0])[0].score if big_hash(record).expiring.count else 0
    return expiry_at(value_of(record) + value_bytes(record) - EXPIRY_BYTES, 0) if has_flag(record, HAS_EXPIRIES) else 0


cdef inline bint next_field(Cursor* cursor, Field* field) noexcept nogil:
    """Reads the next field and advances the cursor; False at the end."""
    cdef const char* record
    cdef int code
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
            cursor.item = read_item(cursor.item, &field.name, &field.name_size)
            if cursor.shared == NULL:
                cursor.item = read_item(cursor.item, &field.text, &field.size)
            else:
                code = code_at(cursor.shared, cursor.index)
                cursor.index += 1
                if code == GAP:
                    continue
                cursor.text = read_value(cursor.text, code, &field.text, &field.size)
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
cdef char* take_field(BigHash* hash, const char* name, size_t size) noexcept nogil
cdef bint remove_field(Key* key, const char* name, size_t size) noexcept nogil
cdef void set_field_expiry(Key* key, const char* name, size_t size, int64_t expire_at_ms) noexcept nogil
cdef void make_big(Key* key) noexcept nogil

cdef BigHash* new_hash() noexcept nogil
cdef bint put_new_field(BigHash* hash, const Field* field) noexcept nogil
cdef void order_expiries(BigHash* hash) noexcept nogil
