# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Multi-key string commands. MSETEX is propagated as SETs, which all versions know.

Source: the pages of these commands, and the running servers.
"""

from libc.stdint cimport INT32_MAX, int64_t

from node.engine.command cimport whole
from node.engine.numbers cimport parse_integer
from node.engine.records cimport TIMED, deadline_of
from node.engine.request cimport Change, Key, Request
from node.engine.strings.options cimport (
    KEEPTTL, NONE, NX, Options, read_deadline, read_options, store_expiring, store_string,
)
from node.engine.strings.value cimport Text, string_at

from node.registry.keyspec import counted_pairs, keys
from node.registry.spec import ACCESS, DENYOOM, FAST, INSERT, OW, READONLY, RO, UPDATE, WRITE, compiled


cdef int mget(Request request) noexcept nogil:
    cdef Key key
    cdef Text text
    cdef int word
    request.approach_keys(1, 1)
    request.reply_length(c"*", request.count - 1)
    for word in range(1, request.count):
        if request.read(&key, word) and string_at(key.record, &text):
            request.reply_bulk(text.start, text.size)
        else:
            request.reply_null()
    return 0


cdef int mset(Request request) noexcept nogil:
    cdef Key key
    cdef int word
    if not request.count & 1:
        return request.refuse(b"ERR wrong number of arguments for 'mset' command")
    request.approach_keys(1, 2)
    for word in range(1, request.count, 2):
        request.find(&key, word)
        store_string(request, &key, word + 1)
    return request.reply(b"+OK\r\n", 5)


cdef int msetnx(Request request) noexcept nogil:
    cdef Key key
    cdef int word
    if not request.count & 1:
        return request.refuse(b"ERR wrong number of arguments for 'msetnx' command")
    for word in range(1, request.count, 2):
        if request.find(&key, word):
            return request.reply_integer(0)
    for word in range(1, request.count, 2):
        request.find(&key, word)
        store_string(request, &key, word + 1)
    return request.reply_integer(1)


cdef void _set_one(Request request, int word, bint keeps, int64_t deadline_ms) noexcept nogil:
    """Sets one key of MSETEX: the one in argument `word`."""
    cdef Key key
    cdef Change* last
    cdef int64_t kept_ms = 0
    if request.find(&key, word) and keeps and key.record[0] & TIMED:
        kept_ms = deadline_of(key.record)
    if deadline_ms:
        store_expiring(request, &key, word + 1, deadline_ms)
        last = &request.changes[request.change_count - 2]
        last[0], last[1] = last[1], last[0]  # unlike SET, Redis's MSETEX notifies `expire` before `set`
        return
    store_string(request, &key, word + 1)
    if kept_ms:
        request.set_deadline(&key, kept_ms)
    request.retell(4 if keeps else 3)
    request.retell_word(b"SET", 3)
    request.retell_word(key.name, key.size)
    request.retell_word(request.words[word + 1], request.sizes[word + 1])
    if keeps:
        request.retell_word(b"KEEPTTL", 7)


cdef int msetex(Request request) noexcept nogil:
    cdef Key key
    cdef Options options
    cdef int64_t count, deadline_ms = 0
    cdef int word, end
    if not parse_integer(request.words[1], request.sizes[1], &count) or not 0 < count <= INT32_MAX:
        return request.refuse(b"ERR invalid numkeys value")
    if count > (request.count - 2) // 2:
        return request.refuse(b"ERR wrong number of key-value pairs")
    end = 2 + 2 * <int> count
    if not read_options(request, end, True, &options):
        return 0
    if options.get or options.compared:
        return request.refuse_syntax()
    if options.amount and not read_deadline(
        request, options.amount, options.ttl, b"ERR invalid expire time in 'msetex' command", &deadline_ms
    ):
        return 0
    if options.condition != NONE:
        for word in range(2, end, 2):
            if request.find(&key, word) == (options.condition == NX):
                return request.reply_integer(0)
    for word in range(2, end, 2):
        _set_one(request, word, options.ttl == KEEPTTL, deadline_ms)
    return request.reply_integer(1)


_OF_STRINGS = {"group": "string", "categories": ["string"]}

compiled(
    whole(mget), b"MGET", "Returns the string values of several keys; null for a key that holds no string.",
    arity=-2, since="1.0.0", flags=READONLY | FAST, keys=[keys(1, RO | ACCESS)],
    complexity="O(N), N: keys", tips=["request_policy:multi_shard"], **_OF_STRINGS,
)
compiled(
    whole(mset), b"MSET", "Sets the string values of several keys.",
    arity=-3, since="1.0.1", flags=WRITE | DENYOOM, keys=[keys(1, OW | UPDATE, step=2)],
    complexity="O(N), N: keys",
    tips=["request_policy:multi_shard", "response_policy:all_succeeded"], **_OF_STRINGS,
)
compiled(
    whole(msetnx), b"MSETNX", "Sets the string values of several keys only when none of them exists.",
    arity=-3, since="1.0.1", flags=WRITE | DENYOOM, keys=[keys(1, OW | INSERT, step=2)],
    complexity="O(N), N: keys", **_OF_STRINGS,
)
compiled(
    whole(msetex), b"MSETEX", "Sets the string values of several keys, with one time to live for all.",
    arity=-4, since="8.4.0", flags=WRITE | DENYOOM, keys=[counted_pairs(1, OW | UPDATE)], complexity="O(N), N: keys",
    tips=["request_policy:multi_shard", "response_policy:all_succeeded"], **_OF_STRINGS,
)
