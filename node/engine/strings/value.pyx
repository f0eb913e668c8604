# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Strings: reading, storing and editing them.

A string set to the canonical form of an integer is stored as an integer. Up to STRING_BYTES_MAX bytes are
stored in the record; a longer string is a separate value (big.pyx). Either may be compressed (compressed.pyx).
"""

from libc.stdint cimport INT64_MAX, int64_t
from libc.string cimport memcpy, memset

from node.engine.core.blob cimport SHARED_BYTES_MIN, Blob, exempt_copy, is_shared, release_blob
from node.engine.core.dictionaries cimport PLAIN_BYTES_MIN, decompress, plain_bytes
from node.engine.core.memory cimport allocate, free
from node.engine.core.numbers cimport parse_integer, write_integer
from node.engine.core.records cimport (
    EDITED, INTEGER, KIND, STRING, STRING_BYTES_MAX, TYPE, VALUE, changed_record, integer_of, stretched_record, value_bytes,
    value_of,
)
from node.engine.request cimport FOUND, MISSING, FAILED
from node.engine.strings.big cimport (
    BigString, big_string, blob_of, edited_capacity, is_big_string, new_string, resize_string, string_in,
)
from node.engine.strings.compressed cimport ALL, compress_entry, compress_loaded, compression_mode, context_of, is_compressed
from node.engine.core.table cimport put_back, replace


cdef char[STRING_BYTES_MAX] _zeros


cdef bint is_string(const char* record) noexcept nogil:
    cdef int kind = record[0] & KIND
    return kind == STRING or kind == INTEGER or is_big_string(record) or is_compressed(record)


cdef bint string_at(const char* record, Text* text) noexcept nogil:
    """Gets a record's string; False for a value of another type.

    It is valid until the record changes or the thread gets another string: see `hold_text`.
    """
    cdef int kind = record[0] & KIND
    text.big = NULL
    if kind == STRING:
        text.start, text.size = value_of(record), value_bytes(record)
    elif kind == INTEGER:
        text.start, text.size = text.digits, write_integer(text.digits, integer_of(record))
    elif is_big_string(record):
        text.start, text.size, text.big = big_string(record).start, big_string(record).size, big_string(record)
    elif is_compressed(record):
        text.start, text.size = decompress(value_of(record), value_bytes(record)), plain_bytes(value_of(record))
    else:
        return False
    return True


cdef size_t hold_text(const char* record, Text* text) noexcept nogil:
    """Lets a string outlast the reading of others, until `release_text`. Returns the bytes copied. `record` may be NULL."""
    text.is_copy = record != NULL and is_compressed(record)
    if text.is_copy:
        text.start = <const char*> memcpy(allocate(text.size), text.start, text.size)
    return text.size if text.is_copy else 0


cdef void release_text(Text* text) noexcept nogil:
    if text.is_copy:
        free(<char*> text.start)


cdef int _look_at(Request request, Key* key, bint is_there, Text* text) noexcept nogil:
    text.start, text.size, text.big = text.digits, 0, NULL
    if not is_there:
        return MISSING
    if string_at(key.record, text):
        return FOUND
    request.reply_wrong_type()
    return FAILED


cdef int read_string(Request request, Key* key, int arg, Text* text) noexcept nogil:
    """Reads the string at the key in argument `arg`: FOUND, MISSING (empty), or FAILED for another type."""
    return _look_at(request, key, request.read(key, arg), text)


cdef int find_string(Request request, Key* key, int arg, Text* text) noexcept nogil:
    """Like `read_string`, for write commands: counts neither a hit nor a miss."""
    return _look_at(request, key, request.find(key, arg), text)


cdef int reply_text(Request request, const Text* text, size_t offset, size_t size) noexcept nogil:
    """Replies with a part of a key's string, and refers to a long one instead of copying it."""
    if size >= SHARED_BYTES_MIN and text.big != NULL and request.may_share:
        return request.reply_shared(text.start + offset, size, blob_of(<BigString*> text.big))
    if size > STRING_BYTES_MAX and request.may_share:
        return _reply_decompressed(request, text.start + offset, size)
    return request.reply_bulk(text.start + offset, size)


cdef int _reply_decompressed(Request request, const char* text, size_t size) noexcept nogil:
    """The plain string's reply would take no memory, so this copy must evict nothing."""
    cdef Blob* blob = exempt_copy(text, size)
    request.reply_shared(blob.start, size, blob)
    release_blob(blob)
    return 0


cdef int64_t longest_string(Request request) noexcept nogil:
    """The maximum length of a string. What the primary has accepted is never refused."""
    return INT64_MAX if request.from_primary else request.db.small.string_bytes


cdef bint may_grow_string(Request request, const Key* key, size_t size) noexcept nogil:
    """Whether there is memory to edit the key's string to `size` bytes; False if the request is refused."""
    cdef const BigString* string = big_string(key.record) if key.record != NULL and is_big_string(key.record) else NULL
    cdef size_t capacity = 0 if string == NULL else string.capacity
    if string != NULL and string.blob != NULL and is_shared(string.blob):  # the edit copies all of it
        size, capacity = max(size, string.size), 0
    size = edited_capacity(0 if string == NULL else string.size, size)
    return size <= capacity or request.has_memory(size - capacity)


# Storing


cdef void put_string(Request request, Key* key, const char* text, size_t size) noexcept nogil:
    """Stores a string at a looked-up key, as SET does."""
    cdef int64_t number
    if parse_integer(text, size, &number):
        request.put(key, INTEGER, &number, 8)
    else:
        put_bytes(request, key, text, size)


cdef void put_bytes(Request request, Key* key, const char* text, size_t size) noexcept nogil:
    """Like `put_string`, for computed strings: never uses the integer encoding."""
    if size <= STRING_BYTES_MAX:
        request.put(key, STRING, text, size)
    else:
        made = string_in(request.source, text, size)
        request.put(key, VALUE, &made, sizeof(made))
    if compression_mode and compresses_at_once(request, size):
        if _is_loaded(request):
            key.record = compress_loaded(request.db.index, key.entry)
        else:
            key.record = compress_entry(context_of(request.db.index), key.entry, False)


cdef inline bint _is_loaded(Request request) noexcept nogil:
    """A replica must keep up with its primary, but an AOF or an import can wait."""
    return request.from_primary and not request.db.policy.is_replica


cdef bint compresses_at_once(Request request, size_t size) noexcept nogil:
    """While compression is on."""
    return size >= PLAIN_BYTES_MIN and (compression_mode >= ALL or _is_loaded(request))


cdef void keep_integer(Request request, Key* key, int64_t value) noexcept nogil:
    """Sets a key to an integer and keeps its expiry time."""
    if key.record == NULL:
        request.put(key, INTEGER, &value, 8)
    elif key.record[0] & KIND == INTEGER:
        memcpy(value_of(key.record), &value, 8)
    else:
        _replace(key, changed_record(key.record, INTEGER, <const char*> &value, 8))


cdef void keep_bytes(Request request, Key* key, const char* text, size_t size) noexcept nogil:
    """Sets a key to a short string and keeps its expiry time."""
    memcpy(edit_string(request, key, size), text, size)
    key.record[0] &= ~TYPE


cdef void _replace(Key* key, char* record) noexcept nogil:
    replace(key.entry, record)
    key.record = record


cdef char* edit_string(Request request, Key* key, size_t size) noexcept nogil:
    """Resizes a key's string to `size` bytes and returns them, for the caller to change at once. The string
    is truncated or padded with zeros, and keeps its expiry time. A missing key is created.
    """
    cdef Text text
    cdef char* record
    cdef size_t kept
    if key.record == NULL:
        request.put(key, STRING, _zeros, min(size, <size_t> STRING_BYTES_MAX))
    if is_big_string(key.record):
        resize_string(big_string(key.record), size)
        key.record[0] |= EDITED
        return big_string(key.record).start
    string_at(key.record, &text)
    if size > STRING_BYTES_MAX:
        made = new_string(text.start, text.size)
        _replace(key, changed_record(key.record, VALUE | EDITED, <const char*> &made, sizeof(made)))
        resize_string(made, size)
        return made.start
    kept = min(size, text.size)
    if key.record[0] & KIND != STRING:
        record = changed_record(key.record, STRING, NULL, size)
        memcpy(value_of(record), text.start, kept)
        _replace(key, record)
    elif size != text.size:
        key.record = stretched_record(key.record, kept, text.size - kept, size - kept)
        put_back(key.entry, key.record)
    key.record[0] |= EDITED
    memset(value_of(key.record) + kept, 0, size - kept)
    return value_of(key.record)
