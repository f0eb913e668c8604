# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Hash commands on fields and their values. Field expiry is in expiry.pyx.

HINCRBYFLOAT is propagated as an HSET of its result, everything else unchanged.

Source: the pages of these commands; t_hash.c of Redis 7.2 for the order of checks.
"""

from libc.stdint cimport INT64_MAX, INT64_MIN, int64_t
from libc.string cimport memset

from node.engine.command cimport engine_handler
from node.engine.core.counts cimport signed_count
from node.engine.hashes.common cimport create_hash, drop_if_empty, find_hash, update_expiry_index, read_hash, rewrite_expiry
from node.engine.hashes.short_strings cimport SHORT_BYTES, copy_short
from node.engine.hashes.value cimport (
    Cursor, Field, big_hash, due_count, find_field, hash_length, make_big,
    next_expiry, next_field, open_cursor, remove_field, set_field,
)
from node.engine.core.long_doubles cimport LONG_DOUBLE_BYTES_MAX, is_finite, parse_long_double, write_long_double
from node.engine.core.memory cimport allocate, free
from node.engine.core.numbers cimport parse_integer, write_integer
from node.engine.core.random cimport below
from node.engine.core.records cimport TIMED, expiry_of, is_big, key_bytes, key_of, value_bytes, value_of
from node.engine.request cimport BULK_FRAME_BYTES, FOUND, MISSING, FAILED, Key, Request
from node.engine.scan cimport Records, Scan, begin_scan, is_wanted, read_cursor
from node.engine.core.table cimport Table, random_record

from node.registry.keyspec import key as key_at
from node.registry.spec import (
    ACCESS, DELETE, DENYOOM, FAST, INSERT, READONLY, RO, RW, UPDATE, WRITE, compiled,
)


cdef enum:
    # Which parts of a field go into the reply
    NAMES = 1
    TEXTS = 2
    BOTH = 3
    PAIRS = 7  # both, in a nested array

    HIDDEN_MAX = 1000  # hidden fields per visible one; above that, iterating is faster than random draws

    REPEATS_MAX = 10000000  # repeated elements per reply: a count of -9 * 10**18 must not crash the node


# Setting


cdef int _set(Request request, const char* wrong_count) noexcept nogil:
    """Stores the request's fields and values; returns how many are new, or FAILED."""
    cdef Key key
    cdef int arg, added = 0, pairs = request.argc // 2 - 1, found
    cdef int64_t due_ms
    if request.argc & 1:
        request.reply_error(wrong_count)
        return FAILED
    found = find_hash(request, &key, 1)
    if found == FAILED:
        return FAILED
    if found == MISSING:
        added = create_hash(request, &key, &request.argv[2], &request.sizes[2], pairs)
        _changed(request, &key)
        return added
    if pairs > request.db.small.hash_entries and not is_big(key.record):
        make_big(&key)  # more fields are coming than a small hash may hold
    due_ms = next_expiry(key.record)
    for arg in range(2, request.argc, 2):
        added += set_field(
            &key, &request.db.small, request.argv[arg], request.sizes[arg], request.argv[arg + 1],
            request.sizes[arg + 1], False
        )
    update_expiry_index(request, &key, due_ms)
    _changed(request, &key)
    return added


cdef inline void _changed(Request request, Key* key) noexcept nogil:
    cdef int arg
    if request.records_parts:
        for arg in range(2, request.argc, 2):
            request.record_part(arg)
    request.changed(key, c"h", b"hset")


cdef int hset(Request request) noexcept nogil:
    cdef int added = _set(request, b"ERR wrong number of arguments for 'hset' command")
    return 0 if added == FAILED else request.reply_integer(added)


cdef int hmset(Request request) noexcept nogil:
    if _set(request, b"ERR wrong number of arguments for 'hmset' command") == FAILED:
        return 0
    return request.reply(b"+OK\r\n", 5)


cdef void _store(Request request, Key* key, const char* text, size_t size) noexcept nogil:
    """Sets the value of the field in argument 2, keeping its expiry time."""
    cdef const char* strings[2]
    cdef size_t[2] sizes
    if key.record == NULL:
        strings[0], sizes[0], strings[1], sizes[1] = request.argv[2], request.sizes[2], text, size
        create_hash(request, key, strings, sizes, 1)
    else:
        set_field(key, &request.db.small, request.argv[2], request.sizes[2], text, size, True)
    if request.records_parts:
        request.record_part(2)


cdef int hsetnx(Request request) noexcept nogil:
    cdef Key key
    cdef Field field
    cdef int found = find_hash(request, &key, 1)
    if found == FAILED:
        return 0
    if found and find_field(key.record, request.argv[2], request.sizes[2], &field):
        return request.reply_integer(0)
    _store(request, &key, request.argv[3], request.sizes[3])
    request.changed(&key, c"h", b"hset")
    return request.reply_integer(1)


cdef int hdel(Request request) noexcept nogil:
    cdef Key key
    cdef int arg, removed = 0, found = find_hash(request, &key, 1)
    cdef int64_t due_ms
    if found == FAILED:
        return 0
    if found:
        due_ms = next_expiry(key.record)
        for arg in range(2, request.argc):
            if remove_field(&key, request.argv[arg], request.sizes[arg]):
                removed += 1
                if request.records_parts:
                    request.record_part(arg)
        if removed:
            update_expiry_index(request, &key, due_ms)
            request.changed(&key, c"h", b"hdel")
            drop_if_empty(request, &key)
    return request.reply_integer(removed)


# Counters


cdef int hincrby(Request request) noexcept nogil:
    cdef Key key
    cdef Field field
    cdef int64_t more, number = 0
    cdef char[20] total
    cdef int found
    if not request.integer(3, &more):
        return 0
    found = find_hash(request, &key, 1)
    if found == FAILED:
        return 0
    if found and find_field(key.record, request.argv[2], request.sizes[2], &field):
        if not parse_integer(field.text, field.size, &number):
            return request.reply_error(b"ERR hash value is not an integer")
    if (number > INT64_MAX - more) if more > 0 else (number < INT64_MIN - more):
        return request.reply_error(b"ERR increment or decrement would overflow")
    number += more
    _store(request, &key, total, write_integer(total, number))
    request.changed(&key, c"h", b"hincrby")
    return request.reply_integer(number)


cdef int hincrbyfloat(Request request) noexcept nogil:
    cdef Key key
    cdef Field field
    cdef long double more, number = 0
    cdef char[LONG_DOUBLE_BYTES_MAX] total
    cdef int found, size
    if not parse_long_double(request.argv[3], request.sizes[3], &more):
        return request.reply_error(b"ERR value is not a valid float")
    if not is_finite(more):
        return request.reply_error(b"ERR value is NaN or Infinity")
    found = find_hash(request, &key, 1)
    if found == FAILED:
        return 0
    field.expire_at_ms = 0
    if found and find_field(key.record, request.argv[2], request.sizes[2], &field):
        if not parse_long_double(field.text, field.size, &number):
            return request.reply_error(b"ERR hash value is not a float")
    number += more
    if not is_finite(number):
        return request.reply_error(b"ERR increment would produce NaN or Infinity")
    size = write_long_double(total, number)
    _store(request, &key, total, size)
    request.changed(&key, c"h", b"hincrbyfloat")
    request.rewrite(4)
    request.rewrite_arg(b"HSET", 4)
    request.rewrite_arg(key.name, key.size)
    request.rewrite_arg(request.argv[2], request.sizes[2])
    request.rewrite_arg(total, size)
    if field.expire_at_ms:  # HSET clears the expiry time, so restore it
        rewrite_expiry(request, &key, field.expire_at_ms, 1)
        request.rewrite_arg(request.argv[2], request.sizes[2])
    return request.reply_bulk(total, size)


# Reading


cdef inline int _reply_string(Request request, const char* text, size_t size) noexcept nogil:
    """Like `reply_bulk`, but faster for a short string."""
    if size > SHORT_BYTES or not request.reserve(size + BULK_FRAME_BYTES):
        return request.reply_bulk(text, size)
    cdef char* out = request.out + request.out_bytes
    out[0], out[1] = c"$", c"1"
    out += 1 + (size >= 10)
    out[0], out[1], out[2] = <char> (48 + (size - 10 if size >= 10 else size)), c"\r", c"\n"
    out = copy_short(out + 3, text, size)
    out[0], out[1] = c"\r", c"\n"
    request.out_bytes = out + 2 - request.out
    return 0


cdef inline bint _get(Request request, const Key* key, int arg, int64_t hidden_ms, Field* field) noexcept nogil:
    """Looks up the field in argument `arg`; False if it is missing or hidden."""
    return (
        key.record != NULL and find_field(key.record, request.argv[arg], request.sizes[arg], field)
        and not 0 < field.expire_at_ms <= hidden_ms
    )


cdef int hget(Request request) noexcept nogil:
    cdef Key key
    cdef Field field
    cdef int64_t hidden_ms
    if read_hash(request, &key, 1, &hidden_ms) == FAILED:
        return 0
    if not _get(request, &key, 2, hidden_ms, &field):
        return request.reply_null()
    return _reply_string(request, field.text, field.size)


cdef int hmget(Request request) noexcept nogil:
    cdef Key key
    cdef Field field
    cdef int64_t hidden_ms
    cdef int arg
    if read_hash(request, &key, 1, &hidden_ms) == FAILED:
        return 0
    request.reply_length(c"*", request.argc - 2)
    for arg in range(2, request.argc):
        if _get(request, &key, arg, hidden_ms, &field):
            _reply_string(request, field.text, field.size)
        else:
            request.reply_null()
    return 0


cdef int hexists(Request request) noexcept nogil:
    cdef Key key
    cdef Field field
    cdef int64_t hidden_ms
    if read_hash(request, &key, 1, &hidden_ms) == FAILED:
        return 0
    return request.reply_integer(_get(request, &key, 2, hidden_ms, &field))


cdef int hstrlen(Request request) noexcept nogil:
    cdef Key key
    cdef Field field
    cdef int64_t hidden_ms
    if read_hash(request, &key, 1, &hidden_ms) == FAILED:
        return 0
    return request.reply_integer(<int64_t> field.size if _get(request, &key, 2, hidden_ms, &field) else 0)


cdef inline Py_ssize_t _live_count(const Key* key, int64_t hidden_ms) noexcept nogil:
    """The number of fields that are not hidden."""
    if key.record == NULL:
        return 0
    return hash_length(key.record) - (due_count(key.record, hidden_ms) if hidden_ms else 0)


cdef int hlen(Request request) noexcept nogil:
    cdef Key key
    cdef int64_t hidden_ms
    if read_hash(request, &key, 1, &hidden_ms) == FAILED:
        return 0
    return request.reply_integer(_live_count(&key, hidden_ms))


cdef inline void _reply_field(Request request, const Field* field, int form) noexcept nogil:
    if form == PAIRS:
        request.reply(b"*2\r\n", 4)
    if form & NAMES:
        _reply_string(request, field.name, field.name_size)
    if form & TEXTS:
        _reply_string(request, field.text, field.size)


cdef void _reply_fields(Request request, const Key* key, int64_t hidden_ms, int form) noexcept nogil:
    """Replies with all fields."""
    cdef Cursor cursor
    cdef Field field
    if key.record != NULL:
        open_cursor(&cursor, key.record, hidden_ms)
        while next_field(&cursor, &field):
            _reply_field(request, &field, form)


cdef int _reply_all(Request request, int form) noexcept nogil:
    cdef Key key
    cdef int64_t hidden_ms
    if read_hash(request, &key, 1, &hidden_ms) != FAILED:
        if form == BOTH and request.version > 2:
            request.reply_length(c"%", _live_count(&key, hidden_ms))
        else:
            request.reply_length(c"*", _live_count(&key, hidden_ms) * (2 if form == BOTH else 1))
        _reply_fields(request, &key, hidden_ms, form)
    return 0


cdef int hgetall(Request request) noexcept nogil:
    return _reply_all(request, BOTH)


cdef int hkeys(Request request) noexcept nogil:
    return _reply_all(request, NAMES)


cdef int hvals(Request request) noexcept nogil:
    return _reply_all(request, TEXTS)


cdef int hscan(Request request) noexcept nogil:
    cdef Key key
    cdef Scan scan
    cdef Cursor cursor
    cdef Field field
    cdef Records found
    cdef const char* record
    cdef const Table* table = NULL
    cdef size_t position, replied = 0, at
    cdef int64_t hidden_ms
    cdef int there, form
    if not read_cursor(request, 2, &scan):
        return 0
    there = read_hash(request, &key, 1, &hidden_ms)
    if there == FOUND and is_big(key.record):
        table = &big_hash(key.record).table
    if not begin_scan(request, there, table, b"novalues", &scan, &found):
        return 0
    form = NAMES if scan.no_values else BOTH
    position = request.out_bytes
    for at in range(found.size):
        record = found.records[at]
        if record[0] & TIMED and expiry_of(record) <= hidden_ms:
            continue
        field.name, field.name_size = key_of(record), key_bytes(record)
        field.text, field.size = value_of(record), value_bytes(record)
        if is_wanted(request, &scan, field.name, field.name_size):
            _reply_field(request, &field, form)
            replied += 1
    free(found.records)
    if not is_big(key.record):
        open_cursor(&cursor, key.record, hidden_ms)
        while next_field(&cursor, &field):
            if is_wanted(request, &scan, field.name, field.name_size):
                _reply_field(request, &field, form)
                replied += 1
    request.put_head(position, c"*", replied * (2 if form == BOTH else 1))
    return 0


# Random fields


cdef int hrandfield(Request request) noexcept nogil:
    cdef Key key
    cdef int64_t count = 1, hidden_ms, there
    cdef bint with_values = request.argc == 4 and request.arg_is(3, b"withvalues")
    cdef int form = NAMES
    if request.argc > 2:
        if not signed_count(request, 2, &count):
            return 0
        if request.argc > 3 and not with_values:
            return request.reply_syntax_error()
        if with_values and not -INT64_MAX // 2 <= count <= INT64_MAX // 2:
            return request.reply_error(b"ERR value is out of range")
    if read_hash(request, &key, 1, &hidden_ms) == FAILED:
        return 0
    there = _live_count(&key, hidden_ms)
    if request.argc == 2:
        if not there:
            return request.reply_null()
        _reply_any(request, &key, hidden_ms, there, 1, NAMES)
        return 0
    if not there or not count:
        return request.reply(b"*0\r\n", 4)
    if count < -REPEATS_MAX:
        return request.reply_error(b"ERR value is out of range")
    if with_values:
        form = BOTH if request.version == 2 else PAIRS
    request.reply_length(c"*", (-count if count < 0 else min(count, there)) * (2 if form == BOTH else 1))
    if count < 0:
        _reply_any(request, &key, hidden_ms, there, -count, form)
    elif is_big(key.record) and not hidden_ms and count < there // 4:
        _reply_different(request, &key, count, form)
    else:
        _reply_sample(request, &key, hidden_ms, there, min(count, there), form)
    return 0


cdef void _reply_record(Request request, const char* record, int form) noexcept nogil:
    cdef Field field
    field.name, field.name_size = key_of(record), key_bytes(record)
    field.text, field.size = value_of(record), value_bytes(record)
    _reply_field(request, &field, form)


cdef void _reply_any(Request request, const Key* key, int64_t hidden_ms, size_t there, int64_t count, int form) noexcept nogil:
    """Replies with `count` uniform draws from the `there` visible fields; repeats are possible."""
    cdef Cursor cursor
    cdef Field field = Field(NULL, 0, NULL, 0, 0)
    cdef Field* fields
    cdef const char* record
    cdef size_t _, rank
    if is_big(key.record) and there > <size_t> hash_length(key.record) // HIDDEN_MAX:
        while count:
            record = random_record(&big_hash(key.record).table, &request.random)
            if not (record[0] & TIMED and expiry_of(record) <= hidden_ms):
                _reply_record(request, record, form)
                count -= 1
        return
    open_cursor(&cursor, key.record, hidden_ms)
    if count == 1:
        for _ in range(below(&request.random, there) + 1):
            next_field(&cursor, &field)
        _reply_field(request, &field, form)
        return
    if not request.has_memory(there * sizeof(Field)):
        return
    fields = <Field*> allocate(there * sizeof(Field))
    for rank in range(there):
        next_field(&cursor, &fields[rank])
    while count:
        _reply_field(request, &fields[below(&request.random, there)], form)
        count -= 1
    free(fields)


cdef void _reply_sample(Request request, const Key* key, int64_t hidden_ms, size_t there, size_t count, int form) noexcept nogil:
    """Replies with `count` distinct fields out of `there`, in order: each has the chance needed / left."""
    cdef Cursor cursor
    cdef Field field
    open_cursor(&cursor, key.record, hidden_ms)
    while count and next_field(&cursor, &field):
        if count == there or below(&request.random, there) < count:
            _reply_field(request, &field, form)
            count -= 1
        there -= 1


cdef void _reply_different(Request request, const Key* key, size_t count, int form) noexcept nogil:
    """Replies with `count` distinct fields, a small share of a big hash. Repeated draws are skipped."""
    cdef size_t capacity = 8, at
    cdef const char** drawn
    cdef const char* record
    while capacity < 2 * count:
        capacity *= 2
    if not request.has_memory(capacity * sizeof(char*)):
        return
    drawn = <const char**> allocate(capacity * sizeof(char*))
    memset(drawn, 0, capacity * sizeof(char*))
    while count:
        record = random_record(&big_hash(key.record).table, &request.random)
        at = (<size_t> record >> 3) * <size_t> 0x9E3779B97F4A7C15 >> 20 & (capacity - 1)
        while drawn[at] != NULL and drawn[at] != record:
            at = (at + 1) & (capacity - 1)
        if drawn[at] == NULL:
            drawn[at] = record
            _reply_record(request, record, form)
            count -= 1
    free(drawn)


OF_HASHES = {"group": "hash", "categories": ["hash"]}
READS = [key_at(1, RO | ACCESS)]
ALL = {"arity": 2, "since": "2.0.0", "flags": READONLY, "keys": READS, "tips": ["nondeterministic_output_order"], **OF_HASHES}
COUNTS = {"arity": 4, "flags": WRITE | DENYOOM | FAST, "keys": [key_at(1, RW | ACCESS | UPDATE)], "complexity": "O(1)", **OF_HASHES}

compiled(
    engine_handler(hset), b"HSET", "Sets fields of a hash, creating the hash if needed; returns how many fields are new.",
    arity=-4, since="2.0.0", flags=WRITE | DENYOOM | FAST, keys=[key_at(1, RW | UPDATE)],
    complexity="O(N), N: fields given", **OF_HASHES,
)
compiled(
    engine_handler(hmset), b"HMSET", "Sets fields of a hash, creating the hash if needed.",
    arity=-4, since="2.0.0", flags=WRITE | DENYOOM | FAST, keys=[key_at(1, RW | UPDATE)],
    complexity="O(N), N: fields given", deprecated_since="4.0.0", replaced_by="`HSET` with multiple field-value pairs",
    **OF_HASHES,
)
compiled(
    engine_handler(hsetnx), b"HSETNX", "Sets a field of a hash only when it does not exist.",
    arity=4, since="2.0.0", flags=WRITE | DENYOOM | FAST, keys=[key_at(1, RW | INSERT)], complexity="O(1)", **OF_HASHES,
)
compiled(
    engine_handler(hdel), b"HDEL", "Removes fields from a hash, and the key if the hash becomes empty; returns how many were removed.",
    arity=-3, since="2.0.0", flags=WRITE | FAST, keys=[key_at(1, RW | DELETE)], complexity="O(N), N: fields given",
    **OF_HASHES,
)
compiled(
    engine_handler(hincrby), b"HINCRBY", "Adds a number to the integer value of a field; a field that does not exist counts as 0.",
    since="2.0.0", **COUNTS,
)
compiled(
    engine_handler(hincrbyfloat), b"HINCRBYFLOAT",
    "Adds a number to the floating-point value of a field; a field that does not exist counts as 0.", since="2.6.0", **COUNTS,
)
compiled(
    engine_handler(hget), b"HGET", "Returns the value of a field of a hash.",
    arity=3, since="2.0.0", flags=READONLY | FAST, keys=READS, complexity="O(1)", **OF_HASHES,
)
compiled(
    engine_handler(hmget), b"HMGET", "Returns the values of fields of a hash; null for a missing field.",
    arity=-3, since="2.0.0", flags=READONLY | FAST, keys=READS, complexity="O(N), N: fields given", **OF_HASHES,
)
compiled(
    engine_handler(hexists), b"HEXISTS", "Returns whether a hash has a field.",
    arity=3, since="2.0.0", flags=READONLY | FAST, keys=[key_at(1, RO)], complexity="O(1)", **OF_HASHES,
)
compiled(
    engine_handler(hlen), b"HLEN", "Returns how many fields a hash has.",
    arity=2, since="2.0.0", flags=READONLY | FAST, keys=[key_at(1, RO)], complexity="O(1)", **OF_HASHES,
)
compiled(
    engine_handler(hstrlen), b"HSTRLEN", "Returns the length in bytes of a field's value, or 0 if the field is missing.",
    arity=3, since="3.2.0", flags=READONLY | FAST, keys=[key_at(1, RO)], complexity="O(1)", **OF_HASHES,
)
compiled(
    engine_handler(hgetall), b"HGETALL", "Returns all fields of a hash with their values.", complexity="O(N), N: fields of the hash",
    **ALL,
)
compiled(engine_handler(hkeys), b"HKEYS", "Returns all fields of a hash.", complexity="O(N), N: fields of the hash", **ALL)
compiled(
    engine_handler(hvals), b"HVALS", "Returns the values of all fields of a hash.", complexity="O(N), N: fields of the hash", **ALL
)
compiled(
    engine_handler(hscan), b"HSCAN", "Returns a batch of a hash's fields with their values, and the cursor for the next call.",
    arity=-3, since="2.8.0", flags=READONLY, keys=READS, complexity="O(1) per call, O(N) for a full scan",
    tips=["nondeterministic_output"], **OF_HASHES,
)
compiled(
    engine_handler(hrandfield), b"HRANDFIELD", "Returns random fields of a hash; they are distinct unless the count is negative.",
    arity=-2, since="6.2.0", flags=READONLY, keys=READS, complexity="O(N), N: fields returned",
    tips=["nondeterministic_output"], **OF_HASHES,
)
