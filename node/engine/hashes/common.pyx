# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Helpers shared by the hash commands: looking up a hash without its expired fields.

A primary removes expired fields when a command accesses their hash, and propagates the removal. It removes
only a limited number at once, so that a million expired fields do not stall other clients. The rest are
removed in the background and hidden until then. A read command gets a time, and ignores fields that expire by
then. For a write command, all expired fields that it names are removed first, however many others remain.

A replica removes nothing itself. It hides expired fields from clients, but not from its primary's commands.

For each hash with field expiries, `db.field_expiries` holds the earliest one, or a slightly earlier time.
"""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport int64_t

from node.engine.keyspace.field_expiry cimport put_expiry, take_expiry
from node.engine.hashes.value cimport COUNT_BYTES, SMALL_HASH, BigHash, hash_length, is_hash, new_hash
from node.engine.core.numbers cimport write_integer
from node.engine.core.records cimport VALUE
from node.engine.request cimport FOUND, MISSING, of_type

cdef enum:
    EXPIRED_AT_ONCE_MAX = 1000  # expired fields that one command removes

cdef const char* NO_FIELDS = b"\0\0\0\0"


cdef int read_hash(Request request, Key* key, int arg, int64_t* hidden_ms) noexcept nogil:
    """Looks up the hash in argument `arg` for reading: FOUND, MISSING, or FAILED for another type.

    Fields that expire by `hidden_ms` are hidden from the command; 0: there are none.
    """
    hidden_ms[0] = 0
    request.read(key, arg)
    return _live(request, key, arg, hidden_ms)


cdef int find_hash(Request request, Key* key, int arg) noexcept nogil:
    """Like `read_hash`, for write commands: counts no hit or miss. The request's fields are never hidden."""
    request.find(key, arg)
    return _live(request, key, arg, NULL)


cdef inline int _live(Request request, Key* key, int arg, int64_t* hidden_ms) noexcept nogil:
    cdef int found = of_type(request, key, is_hash)
    if found == FOUND and 0 < next_expiry(key.record) <= request.now_ms:
        return _expire(request, key, arg, hidden_ms)
    return found


cdef int _expire(Request request, Key* key, int arg, int64_t* hidden_ms) noexcept nogil:
    """Removes expired fields; returns MISSING if that removed the key too."""
    cdef int at
    with gil:
        named = ()
        if hidden_ms == NULL:
            named = [PyBytes_FromStringAndSize(request.argv[at], request.sizes[at]) for at in range(arg + 1, request.argc)]
        request.db.expire_fields(
            PyBytes_FromStringAndSize(key.name, key.size), key.slot, request.now_ms, EXPIRED_AT_ONCE_MAX, named
        )
    if hidden_ms != NULL:
        hidden_ms[0] = request.db.fields_ms(request.now_ms)
    if not request.find(key, arg):
        return MISSING
    if hidden_ms != NULL and not 0 < next_expiry(key.record) <= hidden_ms[0]:
        hidden_ms[0] = 0
    return FOUND


cdef void create_hash(Request request, Key* key, size_t longest, int64_t count) noexcept nogil:
    """Stores an empty hash at a missing key, encoded for `count` fields and strings up to `longest` bytes."""
    cdef BigHash* hash
    if <int64_t> longest <= request.db.small.hash_value and count <= request.db.small.hash_entries:
        request.put(key, SMALL_HASH, NO_FIELDS, COUNT_BYTES)
    else:
        hash = new_hash()
        request.put(key, VALUE, &hash, 8)


cdef void drop_if_empty(Request request, Key* key) noexcept nogil:
    """Removes the key of a hash that has lost its last field."""
    if not hash_length(key.record):
        request.remove(key)


cdef void reindex_expiry(Request request, Key* key, int64_t before_ms) noexcept nogil:
    """Updates the time at which background expiry visits the hash."""
    cdef int64_t due_ms = next_expiry(key.record)
    if due_ms and (not before_ms or due_ms < before_ms):
        put_expiry(request.db.field_expiries, key.name, key.size, key.hashed, due_ms)
    elif not due_ms:
        take_expiry(request.db.field_expiries, key.name, key.size, key.hashed)


cdef void rewrite_expiry(Request request, const Key* key, int64_t expire_at_ms, int count) noexcept nogil:
    """Starts propagating an HPEXPIREAT for `count` fields; the caller adds their names."""
    cdef char[20] digits
    request.rewrite(5 + count)
    request.rewrite_arg(b"HPEXPIREAT", 10)
    request.rewrite_arg(key.name, key.size)
    request.rewrite_arg(digits, write_integer(digits, expire_at_ms))
    request.rewrite_arg(b"FIELDS", 6)
    request.rewrite_arg(digits, write_integer(digits, count))
