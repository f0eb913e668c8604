# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Multi-key string commands. MSETEX is propagated as SETs, which all versions know.

Source: the pages of these commands, and the running servers.
"""

from libc.stdint cimport INT32_MAX, int64_t

from node.engine.command cimport engine_handler
from node.engine.core.numbers cimport parse_integer
from node.engine.core.records cimport TIMED, expiry_of
from node.engine.request cimport Change, Key, Request
from node.engine.strings.options cimport (
    KEEPTTL, NONE, NX, Options, read_expiry, read_options, store_expiring, store_string,
)
from node.engine.strings.value cimport Text, string_at, reply_text

from node.registry.keyspec import counted_pairs, keys
from node.registry.spec import ACCESS, DENYOOM, FAST, INSERT, OW, READONLY, RO, UPDATE, WRITE, Route, compiled


cdef int mget(Request request) noexcept nogil:
    cdef Key key
    cdef Text text
    cdef int arg
    request.prefetch_keys(1, 1)
    request.reply_length(c"*", request.argc - 1)
    for arg in range(1, request.argc):
        if request.read(&key, arg) and string_at(key.record, &text):
            reply_text(request, &text, 0, text.size)
        else:
            request.reply_null()
    return 0


cdef int mset(Request request) noexcept nogil:
    cdef Key key
    cdef int arg
    if not request.argc & 1:
        return request.reply_error(b"ERR wrong number of arguments for 'mset' command")
    request.prefetch_keys(1, 2)
    for arg in range(1, request.argc, 2):
        request.find(&key, arg)
        store_string(request, &key, arg + 1)
    return request.reply(b"+OK\r\n", 5)


cdef int msetnx(Request request) noexcept nogil:
    cdef Key key
    cdef int arg
    if not request.argc & 1:
        return request.reply_error(b"ERR wrong number of arguments for 'msetnx' command")
    for arg in range(1, request.argc, 2):
        if request.find(&key, arg):
            return request.reply_integer(0)
    for arg in range(1, request.argc, 2):
        request.find(&key, arg)
        store_string(request, &key, arg + 1)
    return request.reply_integer(1)


cdef void _set_one(Request request, int arg, bint keeps, int64_t expire_at_ms) noexcept nogil:
    """Sets one key of MSETEX: the one in argument `arg`."""
    cdef Key key
    cdef Change* last
    cdef int64_t kept_ms = 0
    if request.find(&key, arg) and keeps and key.record[0] & TIMED:
        kept_ms = expiry_of(key.record)
    if expire_at_ms:
        store_expiring(request, &key, arg + 1, expire_at_ms)
        last = &request.changes[request.change_count - 2]
        last[0], last[1] = last[1], last[0]  # unlike SET, Redis's MSETEX notifies `expire` before `set`
        return
    store_string(request, &key, arg + 1)
    if kept_ms:
        request.set_expiry(&key, kept_ms)
    request.rewrite(4 if keeps else 3)
    request.rewrite_arg(b"SET", 3)
    request.rewrite_arg(key.name, key.size)
    request.rewrite_arg(request.argv[arg + 1], request.sizes[arg + 1])
    if keeps:
        request.rewrite_arg(b"KEEPTTL", 7)


cdef int msetex(Request request) noexcept nogil:
    cdef Key key
    cdef Options options
    cdef int64_t count, expire_at_ms = 0
    cdef int arg, end
    if not parse_integer(request.argv[1], request.sizes[1], &count) or not 0 < count <= INT32_MAX:
        return request.reply_error(b"ERR invalid numkeys value")
    if count > (request.argc - 2) // 2:
        return request.reply_error(b"ERR wrong number of key-value pairs")
    end = 2 + 2 * <int> count
    if not read_options(request, end, True, &options):
        return 0
    if options.get or options.compared:
        return request.reply_syntax_error()
    if options.amount and not read_expiry(
        request, options.amount, options.ttl, b"ERR invalid expire time in 'msetex' command", &expire_at_ms
    ):
        return 0
    if options.condition != NONE:
        for arg in range(2, end, 2):
            if request.find(&key, arg) == (options.condition == NX):
                return request.reply_integer(0)
    for arg in range(2, end, 2):
        _set_one(request, arg, options.ttl == KEEPTTL, expire_at_ms)
    return request.reply_integer(1)


_OF_STRINGS = {"group": "string", "categories": ["string"]}

compiled(
    engine_handler(mget), b"MGET", "Returns the string values of several keys; null for a key that holds no string.",
    arity=-2, since="1.0.0", flags=READONLY | FAST, keys=[keys(1, RO | ACCESS)],
    complexity="O(N), N: keys", tips=["request_policy:multi_shard"], route=Route.SPLIT_VALUES, **_OF_STRINGS,
)
compiled(
    engine_handler(mset), b"MSET", "Sets the string values of several keys.",
    arity=-3, since="1.0.1", flags=WRITE | DENYOOM, keys=[keys(1, OW | UPDATE, step=2)],
    complexity="O(N), N: keys",
    tips=["request_policy:multi_shard", "response_policy:all_succeeded"], route=Route.SPLIT_PAIRS, **_OF_STRINGS,
)
compiled(
    engine_handler(msetnx), b"MSETNX", "Sets the string values of several keys only when none of them exists.",
    arity=-3, since="1.0.1", flags=WRITE | DENYOOM, keys=[keys(1, OW | INSERT, step=2)],
    complexity="O(N), N: keys", **_OF_STRINGS,
)
compiled(
    engine_handler(msetex), b"MSETEX", "Sets the string values of several keys, with one time to live for all.",
    arity=-4, since="8.4.0", flags=WRITE | DENYOOM, keys=[counted_pairs(1, OW | UPDATE)], complexity="O(N), N: keys",
    tips=["request_policy:multi_shard", "response_policy:all_succeeded"], **_OF_STRINGS,
)
