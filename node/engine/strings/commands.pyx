# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""String commands that store, return or remove a whole value, and counters. Commands on substrings are in
ranges.pyx, multi-key commands in multikey.pyx.

Propagation: a time to live always becomes an absolute expiry time. GETSET, INCRBYFLOAT and a SET with a
comparison become a plain SET. GETDEL, DELEX and DELIFEQ become DEL. GETEX becomes PEXPIREAT, PERSIST or DEL.

Source: the pages of these commands; t_string.c of Redis 7.2 for the order of checks.
"""

from libc.stdint cimport INT64_MAX, INT64_MIN, int64_t

from node.engine.command cimport engine_handler
from node.engine.core.lazyfree cimport EXPIRED
from node.engine.keys.removal cimport rewrite_lazy_removal
from node.engine.core.long_doubles cimport LONG_DOUBLE_BYTES_MAX, is_finite, parse_long_double, write_long_double
from node.engine.core.numbers cimport parse_integer, write_integer
from node.engine.core.records cimport INTEGER, KIND, TIMED, expiry_of, integer_of
from node.engine.popping cimport is_refused
from node.engine.request cimport FOUND, MISSING, FAILED, Key, Request
from node.engine.strings.options cimport (
    EX, IFEQ, KEEPTTL, NONE, NX, PERSIST, PX, Options, comparison, is_met, read_expiry, read_options, reply_digest,
    store_expiring, store_string,
)
from node.engine.strings.value cimport Text, find_string, keep_bytes, keep_integer, read_string, string_at, reply_text

from node.registry.keyspec import key as key_at
from node.registry.spec import (
    ACCESS, DELETE, DENYOOM, FAST, INSERT, OW, READONLY, RM, RO, RW, UPDATE, VARIABLE_FLAGS, WRITE, Trait, compiled,
)


cdef inline int _ok(Request request) noexcept nogil:
    return request.reply(b"+OK\r\n", 5)


cdef int _reply_old(Request request, int found, const Text* text) noexcept nogil:
    return reply_text(request, text, 0, text.size) if found == FOUND else request.reply_null()


# GET and SET


cdef int get(Request request) noexcept nogil:
    cdef Key key
    cdef Text text
    cdef int found = read_string(request, &key, 1, &text)
    return 0 if found == FAILED else _reply_old(request, found, &text)


cdef int set_(Request request) noexcept nogil:
    cdef Key key
    if request.argc > 3:
        return _set_with_options(request)
    request.find(&key, 1)
    store_string(request, &key, 2)
    return _ok(request)


cdef int _set_with_options(Request request) noexcept nogil:
    cdef Options options
    cdef Key key
    cdef Text text
    cdef int64_t expire_at_ms = 0, kept_ms = 0
    cdef int found, is_wanted
    if not read_options(request, 3, True, &options):
        return 0
    if options.amount and not read_expiry(
        request, options.amount, options.ttl, b"ERR invalid expire time in 'set' command", &expire_at_ms
    ):
        return 0
    if options.get or options.compared:
        found = read_string(request, &key, 1, &text) if options.get else find_string(request, &key, 1, &text)
        if found == FAILED:
            return 0
    else:
        found = FOUND if request.find(&key, 1) else MISSING
    is_wanted = options.condition == NONE or (found == MISSING) == (options.condition == NX)
    if options.compared:
        is_wanted = is_met(request, options.condition, options.compared, &text if found == FOUND else NULL)
        if is_wanted == FAILED:
            return 0
    if options.get:
        _reply_old(request, found, &text)
    if not is_wanted:
        return 0 if options.get else request.reply_null()
    if options.ttl == KEEPTTL and found == FOUND and key.record[0] & TIMED:
        kept_ms = expiry_of(key.record)
    if expire_at_ms and request.is_over(expire_at_ms):
        if key.record != NULL:
            request.remove(&key)
            rewrite_lazy_removal(request, &key, EXPIRED)
    elif expire_at_ms:
        store_expiring(request, &key, 2, expire_at_ms)
    else:
        store_string(request, &key, 2)
        if kept_ms:
            request.set_expiry(&key, kept_ms)
        if options.get or options.compared:
            _rewrite_set(request, &options)
    return 0 if options.get else _ok(request)


cdef void _rewrite_set(Request request, const Options* options) noexcept nogil:
    """Propagates the SET without GET, and without a comparison, which older versions do not know."""
    cdef int arg, count = request.argc - (2 if options.compared else 0)
    for arg in range(3, request.argc):
        count -= arg != options.compared and request.arg_is(arg, b"get")
    request.rewrite(count)
    for arg in range(request.argc):
        if options.compared and options.compared - 1 <= arg <= options.compared:
            continue
        if arg < 3 or not request.arg_is(arg, b"get"):
            request.rewrite_arg(request.argv[arg], request.sizes[arg])


cdef int setnx(Request request) noexcept nogil:
    cdef Key key
    if request.find(&key, 1):
        return request.reply_integer(0)
    store_string(request, &key, 2)
    return request.reply_integer(1)


cdef int _set_with_ttl(Request request, int unit, const char* why) noexcept nogil:
    cdef Key key
    cdef int64_t expire_at_ms
    if not read_expiry(request, 2, unit, why, &expire_at_ms):
        return 0
    request.find(&key, 1)
    store_expiring(request, &key, 3, expire_at_ms)
    return _ok(request)


cdef int setex(Request request) noexcept nogil:
    return _set_with_ttl(request, EX, b"ERR invalid expire time in 'setex' command")


cdef int psetex(Request request) noexcept nogil:
    return _set_with_ttl(request, PX, b"ERR invalid expire time in 'psetex' command")


# GET with a side effect


cdef int getset(Request request) noexcept nogil:
    cdef Key key
    cdef Text text
    cdef int found = read_string(request, &key, 1, &text)
    if found == FAILED:
        return 0
    _reply_old(request, found, &text)
    store_string(request, &key, 2)
    request.rewrite(3)
    request.rewrite_arg(b"SET", 3)
    request.rewrite_arg(key.name, key.size)
    request.rewrite_arg(request.argv[2], request.sizes[2])
    return 0


cdef void _delete(Request request, Key* key) noexcept nogil:
    request.remove(key)
    request.rewrite_as_del(key)


cdef int getdel(Request request) noexcept nogil:
    cdef Key key
    cdef Text text
    cdef int found = read_string(request, &key, 1, &text)
    if found == FAILED:
        return 0
    _reply_old(request, found, &text)
    if found == FOUND and not is_refused(request):
        _delete(request, &key)
    return 0


cdef int delex(Request request) noexcept nogil:
    cdef Key key
    cdef Text text
    cdef int condition, found
    if request.argc not in (2, 4):
        return request.reply_error(b"ERR wrong number of arguments for 'delex' command")
    if not request.find(&key, 1):
        return request.reply_integer(0)
    if request.argc == 4:
        condition = comparison(request, 2)
        if not string_at(key.record, &text):
            return request.reply_error(b"ERR Key should be of string type if conditions are specified")
        if condition == NONE:
            return request.reply_error(b"ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE")
        found = is_met(request, condition, 3, &text)
        if found != 1:
            return 0 if found == FAILED else request.reply_integer(0)
    _delete(request, &key)
    return request.reply_integer(1)


cdef int delifeq(Request request) noexcept nogil:
    cdef Key key
    cdef Text text
    cdef int found = find_string(request, &key, 1, &text)
    if found == FAILED:
        return 0
    if found == MISSING or not is_met(request, IFEQ, 2, &text):
        return request.reply_integer(0)
    _delete(request, &key)
    return request.reply_integer(1)


cdef int digest(Request request) noexcept nogil:
    cdef Key key
    cdef Text text
    cdef int found = read_string(request, &key, 1, &text)
    if found == MISSING:
        return request.reply_null()
    if found == FOUND:
        reply_digest(request, &text)
    return 0


cdef int getex(Request request) noexcept nogil:
    cdef Options options
    cdef Key key
    cdef Text text
    cdef int found
    cdef int64_t expire_at_ms = 0
    cdef char[20] digits
    if not read_options(request, 2, False, &options):
        return 0
    found = read_string(request, &key, 1, &text)
    if found == FAILED:
        return 0
    if found == FOUND and options.amount and not read_expiry(
        request, options.amount, options.ttl, b"ERR invalid expire time in 'getex' command", &expire_at_ms
    ):
        return 0
    _reply_old(request, found, &text)
    if found == MISSING:
        return 0
    if expire_at_ms and request.is_over(expire_at_ms):
        request.remove(&key)
        rewrite_lazy_removal(request, &key, EXPIRED)
    elif expire_at_ms:
        request.set_expiry(&key, expire_at_ms)
        request.changed(&key, c"g", b"expire")
        request.rewrite(3)
        request.rewrite_arg(b"PEXPIREAT", 9)
        request.rewrite_arg(key.name, key.size)
        request.rewrite_arg(digits, write_integer(digits, expire_at_ms))
    elif options.ttl == PERSIST and key.record[0] & TIMED:
        request.set_expiry(&key, 0)
        request.changed(&key, c"g", b"persist")
        request.rewrite(2)
        request.rewrite_arg(b"PERSIST", 7)
        request.rewrite_arg(key.name, key.size)
    return 0


# Counters


cdef int _add(Request request, int64_t more) noexcept nogil:
    cdef Key key
    cdef Text text
    cdef int64_t value = 0
    if request.find(&key, 1):
        if key.record[0] & KIND == INTEGER:
            value = integer_of(key.record)
        elif not string_at(key.record, &text):
            return request.reply_wrong_type()
        elif not parse_integer(text.start, text.size, &value):
            return request.reply_error(b"ERR value is not an integer or out of range")
    if value > INT64_MAX - more if more > 0 else value < INT64_MIN - more:
        return request.reply_error(b"ERR increment or decrement would overflow")
    keep_integer(request, &key, value + more)
    request.changed(&key, c"$", b"incrby")
    return request.reply_integer(value + more)


cdef int incr(Request request) noexcept nogil:
    return _add(request, 1)


cdef int decr(Request request) noexcept nogil:
    return _add(request, -1)


cdef int incrby(Request request) noexcept nogil:
    cdef int64_t more
    return _add(request, more) if request.integer(2, &more) else 0


cdef int decrby(Request request) noexcept nogil:
    cdef int64_t less
    if not request.integer(2, &less):
        return 0
    return request.reply_error(b"ERR decrement would overflow") if less == INT64_MIN else _add(request, -less)


cdef int incrbyfloat(Request request) noexcept nogil:
    cdef Key key
    cdef Text text
    cdef long double value = 0, more
    cdef char[LONG_DOUBLE_BYTES_MAX] total
    cdef int found = find_string(request, &key, 1, &text), size
    if found == FAILED:
        return 0
    if (found == FOUND and not parse_long_double(text.start, text.size, &value)) or not parse_long_double(
        request.argv[2], request.sizes[2], &more
    ):
        return request.reply_error(b"ERR value is not a valid float")
    value += more
    if not is_finite(value):
        return request.reply_error(b"ERR increment would produce NaN or Infinity")
    size = write_long_double(total, value)
    keep_bytes(request, &key, total, size)
    request.changed(&key, c"$", b"incrbyfloat")
    request.rewrite(4)
    request.rewrite_arg(b"SET", 3)
    request.rewrite_arg(key.name, key.size)
    request.rewrite_arg(total, size)
    request.rewrite_arg(b"KEEPTTL", 7)
    return request.reply_bulk(total, size)


OF_STRINGS = {"group": "string", "categories": ["string"]}
COUNTS = {"flags": WRITE | DENYOOM | FAST, "keys": [key_at(1, RW | ACCESS | UPDATE)], "complexity": "O(1)", **OF_STRINGS}

compiled(
    engine_handler(get), b"GET", "Returns the string at a key, or null.",
    arity=2, since="1.0.0", flags=READONLY | FAST, keys=[key_at(1, RO | ACCESS)], complexity="O(1)", **OF_STRINGS,
)
compiled(
    engine_handler(set_), b"SET", "Sets a key to a string, replacing a value of any type; creates the key if needed.",
    arity=-3, since="1.0.0", flags=WRITE | DENYOOM,
    keys=[key_at(1, RW | ACCESS | UPDATE | VARIABLE_FLAGS, "RW and ACCESS due to the optional `GET` argument")],
    complexity="O(1)", traits=Trait.SHORT, **OF_STRINGS,
)
compiled(
    engine_handler(setnx), b"SETNX", "Sets the string value of a key only when the key does not exist.",
    arity=3, since="1.0.0", flags=WRITE | DENYOOM | FAST, keys=[key_at(1, OW | INSERT)], complexity="O(1)",
    deprecated_since="2.6.12", replaced_by="`SET` with the `NX` argument", **OF_STRINGS,
)
compiled(
    engine_handler(setex), b"SETEX", "Sets the string value of a key with its time to live in seconds.",
    arity=4, since="2.0.0", flags=WRITE | DENYOOM, keys=[key_at(1, OW | UPDATE)], complexity="O(1)",
    deprecated_since="2.6.12", replaced_by="`SET` with the `EX` argument", **OF_STRINGS,
)
compiled(
    engine_handler(psetex), b"PSETEX", "Sets the string value of a key with its time to live in milliseconds.",
    arity=4, since="2.6.0", flags=WRITE | DENYOOM, keys=[key_at(1, OW | UPDATE)], complexity="O(1)",
    deprecated_since="2.6.12", replaced_by="`SET` with the `PX` argument", **OF_STRINGS,
)
compiled(
    engine_handler(getset), b"GETSET", "Sets the string value of a key and returns the old value.",
    arity=3, since="1.0.0", deprecated_since="6.2.0", replaced_by="`SET` with the `!GET` argument", **COUNTS,
)
compiled(
    engine_handler(getdel), b"GETDEL", "Returns the string value of a key and removes the key.",
    arity=2, since="6.2.0", flags=WRITE | FAST, keys=[key_at(1, RW | ACCESS | DELETE)], complexity="O(1)", **OF_STRINGS,
)
compiled(
    engine_handler(getex), b"GETEX", "Returns the string value of a key and sets or clears its time to live.",
    arity=-2, since="6.2.0", flags=WRITE | FAST,
    keys=[key_at(1, RW | ACCESS | UPDATE, "RW and UPDATE because it changes the TTL")], complexity="O(1)",
    **OF_STRINGS,
)
compiled(
    engine_handler(delex), b"DELEX", "Removes a key if its string value, or the value's digest, meets a condition.",
    arity=-2, since="8.4.0", flags=WRITE | FAST, keys=[key_at(1, RW | DELETE | VARIABLE_FLAGS)],
    complexity="O(1), O(N) with a digest, N: bytes of the string", **OF_STRINGS,
)
compiled(
    engine_handler(delifeq), b"DELIFEQ", "Removes a key, if it has this string value.",
    arity=3, since="9.0.0", flags=WRITE | FAST, keys=[key_at(1, RM | DELETE)], complexity="O(1)", **OF_STRINGS,
)
compiled(
    engine_handler(digest), b"DIGEST", "Returns the XXH3 digest of the string value of a key.",
    arity=2, since="8.4.0", flags=READONLY | FAST, keys=[key_at(1, RO | ACCESS)], complexity="O(N), N: bytes of the string",
    **OF_STRINGS,
)
compiled(
    engine_handler(incr), b"INCR", "Adds one to the integer value of a key; a key that does not exist counts as 0.",
    arity=2, since="1.0.0", **COUNTS,
)
compiled(
    engine_handler(decr), b"DECR", "Subtracts one from the integer value of a key; a key that does not exist counts as 0.",
    arity=2, since="1.0.0", **COUNTS,
)
compiled(
    engine_handler(incrby), b"INCRBY", "Adds a number to the integer value of a key; a key that does not exist counts as 0.",
    arity=3, since="1.0.0", **COUNTS,
)
compiled(
    engine_handler(decrby), b"DECRBY", "Subtracts a number from the integer value of a key; a key that does not exist counts as 0.",
    arity=3, since="1.0.0", **COUNTS,
)
compiled(
    engine_handler(incrbyfloat), b"INCRBYFLOAT",
    "Adds a number to the floating-point value of a key; a key that does not exist counts as 0.",
    arity=3, since="2.6.0", **COUNTS,
)
