# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Moves and copies values of any type between keys."""

from libc.stdint cimport int64_t

from node.engine.core.records cimport (
    EDITED, INTEGER, KIND, STRING, TIMED, TYPE, big_value, expiry_of, is_big, share_value, value_bytes, value_of,
)
from node.engine.core.values cimport Value, notify_stored, part_due_ms, type_of
from node.engine.keyspace.field_expiry cimport put_expiry
from node.engine.strings.value cimport is_string


cdef enum:
    EMBSTR_BYTES_MAX = 44  # Redis stores strings up to this length in one allocation


cdef const char* encoding_of(const char* record) noexcept nogil:
    """The name that OBJECT ENCODING reports."""
    if not is_string(record):
        return type_of(record).encoding(record)
    if record[0] & KIND == INTEGER:
        return b"int"
    return b"embstr" if record[0] & (KIND | EDITED) == STRING and value_bytes(record) <= EMBSTR_BYTES_MAX else b"raw"


cdef void adopt(Request request, Key* key, const char* record, bint copies) noexcept nogil:
    """Gives the key the value and expiry time of another record. A big value is shared, unless `copies`."""
    cdef int64_t expire_at_ms = expiry_of(record) if record[0] & TIMED else 0, due_ms = part_due_ms(record)
    cdef int kind = record[0] & (KIND | TYPE)
    cdef Value* copied
    if copies and is_big(record):
        copied = big_value(record).type.copy(big_value(record))
        request.put(key, kind, &copied, sizeof(copied))
    else:
        share_value(record)
        request.put(key, kind, value_of(record), value_bytes(record))
    notify_stored(key.record)
    if expire_at_ms:
        request.set_expiry(key, expire_at_ms)
    if due_ms:
        put_expiry(request.db.field_expiries, key.name, key.size, key.hashed, due_ms)
