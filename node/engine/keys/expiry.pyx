# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Generic commands for times to live.

The resulting expiry time is propagated as PEXPIREAT, or as DEL if it is not in the future.

Source: the pages of these commands; expire.c of Redis 7.2 for the order of checks.
"""

from libc.stdint cimport INT64_MAX, INT64_MIN, int64_t

from node.engine.command cimport engine_handler
from node.engine.core.lazyfree cimport EXPIRED
from node.engine.keys.removal cimport rewrite_lazy_removal
from node.engine.core.numbers cimport write_integer
from node.engine.core.records cimport TIMED, expiry_of
from node.engine.request cimport Key, Request

from node.registry.keyspec import key as key_at
from node.registry.spec import ACCESS, FAST, READONLY, RO, RW, UPDATE, WRITE, Trait, compiled


cdef enum:  # conditions; several may be given
    NX = 1
    XX = 2
    GT = 4
    LT = 8


cdef bint _conditions(Request request, int* given) noexcept nogil:
    """Parses the options after the time; False if the request is refused."""
    cdef int arg
    given[0] = 0
    for arg in range(3, request.argc):
        if request.arg_is(arg, b"nx"):
            given[0] |= NX
        elif request.arg_is(arg, b"xx"):
            given[0] |= XX
        elif request.arg_is(arg, b"gt"):
            given[0] |= GT
        elif request.arg_is(arg, b"lt"):
            given[0] |= LT
        else:
            request.reply_error_with_arg(b"ERR Unsupported option ", arg, b"")
            return False
    if given[0] & NX and given[0] != NX:
        request.reply_error(b"ERR NX and XX, GT or LT options at the same time are not compatible")
    elif given[0] & GT and given[0] & LT:
        request.reply_error(b"ERR GT and LT options at the same time are not compatible")
    else:
        return True
    return False


cdef bint _allowed(int given, const char* record, int64_t new_ms) noexcept nogil:
    """Whether the conditions allow the new expiry time. No expiry time counts as later than any."""
    cdef int64_t old_ms
    if not record[0] & TIMED:
        return not given & (XX | GT)
    old_ms = expiry_of(record)
    return not (given & NX or (given & GT and new_ms <= old_ms) or (given & LT and new_ms >= old_ms))


cdef int _expire(Request request, int64_t unit_ms, int64_t base_ms, const char* refusal) noexcept nogil:
    cdef Key key
    cdef char[20] text
    cdef int64_t amount, expire_at_ms
    cdef int given, arg
    if not _conditions(request, &given) or not request.integer(2, &amount):
        return 0
    if not INT64_MIN // unit_ms <= amount <= (INT64_MAX - base_ms) // unit_ms:
        return request.reply_error(refusal)
    expire_at_ms = amount * unit_ms + base_ms
    if not request.find(&key, 1) or not _allowed(given, key.record, expire_at_ms):
        return request.reply_integer(0)
    if request.is_over(expire_at_ms):
        request.remove(&key)
        rewrite_lazy_removal(request, &key, EXPIRED)
        return request.reply_integer(1)
    request.set_expiry(&key, expire_at_ms)
    request.changed(&key, c"g", b"expire")
    request.rewrite(request.argc)
    request.rewrite_arg(b"PEXPIREAT", 9)
    request.rewrite_arg(key.name, key.size)
    request.rewrite_arg(text, write_integer(text, expire_at_ms))
    for arg in range(3, request.argc):
        request.rewrite_arg(request.argv[arg], request.sizes[arg])
    return request.reply_integer(1)


cdef int expire(Request request) noexcept nogil:
    return _expire(request, 1000, request.now_ms, b"ERR invalid expire time in 'expire' command")


cdef int pexpire(Request request) noexcept nogil:
    return _expire(request, 1, request.now_ms, b"ERR invalid expire time in 'pexpire' command")


cdef int expireat(Request request) noexcept nogil:
    return _expire(request, 1000, 0, b"ERR invalid expire time in 'expireat' command")


cdef int pexpireat(Request request) noexcept nogil:
    return _expire(request, 1, 0, b"ERR invalid expire time in 'pexpireat' command")


cdef int persist(Request request) noexcept nogil:
    cdef Key key
    if not request.find(&key, 1) or not key.record[0] & TIMED:
        return request.reply_integer(0)
    request.set_expiry(&key, 0)
    request.changed(&key, c"g", b"persist")
    return request.reply_integer(1)


cdef int _reply_time(Request request, int64_t unit_ms, int64_t base_ms) noexcept nogil:
    cdef Key key
    cdef int64_t left_ms
    if not request.read(&key, 1):
        return request.reply_integer(-2)
    if not key.record[0] & TIMED:
        return request.reply_integer(-1)
    left_ms = max(expiry_of(key.record) - base_ms, 0)
    return request.reply_integer(left_ms // unit_ms + (2 * (left_ms % unit_ms) >= unit_ms))  # to the nearest unit


cdef int ttl(Request request) noexcept nogil:
    return _reply_time(request, 1000, request.now_ms)


cdef int pttl(Request request) noexcept nogil:
    return _reply_time(request, 1, request.now_ms)


cdef int expiretime(Request request) noexcept nogil:
    return _reply_time(request, 1000, 0)


cdef int pexpiretime(Request request) noexcept nogil:
    return _reply_time(request, 1, 0)


_OF_KEYS = {"group": "generic", "categories": ["keyspace"], "complexity": "O(1)"}
_CHANGES = {"arity": -3, "flags": WRITE | FAST, "keys": [key_at(1, RW | UPDATE)], **_OF_KEYS}
_READS_EXPIRY = {"arity": 2, "flags": READONLY | FAST, "keys": [key_at(1, RO | ACCESS)], "traits": Trait.NO_TOUCH, **_OF_KEYS}

compiled(engine_handler(expire), b"EXPIRE", "Sets the time to live of a key in seconds.", since="1.0.0", **_CHANGES)
compiled(engine_handler(pexpire), b"PEXPIRE", "Sets the time to live of a key in milliseconds.", since="2.6.0", **_CHANGES)
compiled(engine_handler(expireat), b"EXPIREAT", "Sets when a key expires, as Unix time in seconds.", since="1.2.0", **_CHANGES)
compiled(engine_handler(pexpireat), b"PEXPIREAT", "Sets when a key expires, as Unix time in milliseconds.", since="2.6.0", **_CHANGES)
compiled(
    engine_handler(persist), b"PERSIST", "Removes the time to live from a key.",
    arity=2, since="2.2.0", flags=WRITE | FAST, keys=[key_at(1, RW | UPDATE)], **_OF_KEYS,
)
compiled(
    engine_handler(ttl), b"TTL", "Returns the time to live of a key in seconds; -1 when it has none, -2 when there is no key.",
    since="1.0.0", tips=["nondeterministic_output"], **_READS_EXPIRY,
)
compiled(
    engine_handler(pttl), b"PTTL", "Returns the time to live of a key in milliseconds; -1 when it has none, -2 when there is no key.",
    since="2.6.0", tips=["nondeterministic_output"], **_READS_EXPIRY,
)
compiled(
    engine_handler(expiretime), b"EXPIRETIME",
    "Returns when a key expires, as Unix time in seconds; -1 for never, -2 when there is no key.", since="7.0.0", **_READS_EXPIRY,
)
compiled(
    engine_handler(pexpiretime), b"PEXPIRETIME",
    "Returns when a key expires, as Unix time in milliseconds; -1 for never, -2 when there is no key.", since="7.0.0", **_READS_EXPIRY,
)
