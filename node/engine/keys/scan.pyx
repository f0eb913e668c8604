# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Generic commands that iterate over a database, which has one table of keys per slot.

A SCAN cursor has a slot in its lowest bits, and above them a packed cursor into that slot's table. In an
unsharded database it omits the slot, which leaves more room for the checksum.

CLUSTERSCAN goes from node to node, with cursors of the form `MARK-{TAG}-CURSOR`. TAG is a key of the next
slot, so clients and nodes can find the slot's owner. CURSOR is like SCAN's, but not packed. It is valid only on nodes that
hash keys like the node that issued MARK; other nodes restart the slot. With a `!` before the cursor, a step ends before any
slot that is moving key by key: `node.proxy.commands.scan` then waits for its keys to be in one place.

Source: the pages of these commands; db.c of Redis 7.2 for the order of checks; Valkey 9.1's replies to CLUSTERSCAN.
"""

from libc.stdint cimport int64_t, uint64_t
from libc.string cimport memchr, memcmp, memcpy, strlen
from posix.strings cimport strncasecmp

from node.base.atomics cimport peek_byte, peek_int64
from node.base.borrowed cimport bytearray_data
from node.base.parallel cimport is_parallel, thread_number
from node.engine.command cimport engine_handler
from node.engine.core.crc16 cimport slot_of, tag_of
from node.engine.core.glob cimport matches
from node.engine.core.memory cimport free
from node.engine.core.numbers cimport write_integer
from node.engine.core.random cimport below, next_random
from node.engine.core.records cimport TIMED, expiry_of, key_bytes, key_of
from node.engine.core.table cimport Table, following, hash_of, random_record
from node.engine.core.values cimport type_name
from node.engine.keyspace.key_counts cimport published_count
from node.engine.keyspace.slots cimport slot_owners, table_at
from node.engine.request cimport Request
from node.engine.scan cimport (
    Records, Scan, is_wanted, pack_cursor, read_cursor, read_number, read_options_of_clusters, read_options_of_keys, reply_cursor,
    scan_table, unpack_cursor,
)

from node.registry.keyspec import KeyFlag, key as key_at
from node.registry.spec import FAST, READONLY, Route, Trait, compiled


cdef enum:
    SLOTS = 16384
    SLOT_BITS = 14
    RANDOM_TRIES = 100
    DRAWS = 1000  # this many draws are faster than visiting all slots
    SERVED = 1  # as in node.dispatch.checks
    MARK_BYTES = 6
    CURSOR_BYTES_MAX = 40  # of CLUSTERSCAN: mark, tag, and a number of 20 digits


cdef bint _is_over(Request request, const char* record) noexcept nogil:
    """Whether the record's expiry time has passed."""
    return record[0] & TIMED and expiry_of(record) <= request.now_ms


cdef bint _is_gone(Request request, char* record) noexcept nogil:
    """Whether the key has expired; if so, it is deleted or hidden now. A transaction may still need one of a reserved slot."""
    if not _is_over(request, record):
        return False
    cdef const char* key = key_of(record)
    cdef size_t size = key_bytes(record)
    cdef int slot = request.db.slot_for(key, size)
    return request.db.policy.state.is_reserved(slot, True) or request.db.expire(record, slot, hash_of(key, size))


cdef inline bint _has_keys(Request request, int slot) noexcept nogil:
    """A worker has locked all slots in its reach that had a table. It ignores tables that others have created since."""
    if is_parallel and peek_byte(&slot_owners[slot]) != thread_number():
        return False
    return table_at(request.db.slots, slot) != NULL and table_at(request.db.slots, slot).count != 0


cdef int _next_slot(Request request, int slot, int end) noexcept nogil:
    """The first slot from `slot` on that has keys; `end` if there is none before `end`."""
    while slot < end and not _has_keys(request, slot):
        slot = request.db.slots.next_with_table(slot + 1, end)
    return slot


# SCAN and KEYS


cdef int _only_slot(Request request, const char* pattern, size_t size) noexcept nogil:
    """The slot of all keys that match a pattern; -1 (any) if a wildcard comes before the hash tag's end."""
    cdef size_t at, tag = size
    if request.db.only_slot >= 0:
        return request.db.only_slot
    for at in range(size):
        if pattern[at] in (c"*", c"?", c"[", c"\\"):
            return -1
        if pattern[at] == c"{" and tag == size:
            tag = at
        elif pattern[at] == c"}" and tag < at:
            if at > tag + 1:
                return slot_of(pattern, at + 1)
            tag = size + 1  # after `{}` the whole key is hashed
    return slot_of(pattern, size)


cdef uint64_t _gather(Request request, const Scan* asked, int end, Records* found) noexcept nogil:
    """Collects about COUNT records from slots before `end`; returns the next cursor, 0 at the end or if refused."""
    cdef int slot = asked.cursor & (SLOTS - 1)
    cdef uint64_t position = asked.cursor >> SLOT_BITS
    if not request.has_memory(2 * min(asked.count, peek_int64(&request.db.count)) * sizeof(char*)):
        return 0
    while slot < end:
        if _has_keys(request, slot):
            position = scan_table(table_at(request.db.slots, slot), position, asked.count, found)
            if position:
                return position << SLOT_BITS | <uint64_t> slot
        position = 0
        slot = _next_slot(request, slot + 1, end)
        if found.size >= <size_t> asked.count:
            break
    return <uint64_t> slot if slot < end else 0


cdef int _slot_asked(Request request, const Scan* asked) noexcept nogil:
    """The only slot whose keys can match; -1 if several can."""
    return _only_slot(request, request.argv[asked.pattern], request.sizes[asked.pattern]) if asked.pattern else request.db.only_slot


cdef inline bint _is_named(Request request, int arg, const char* name) noexcept nogil:
    """Unlike `arg_is`, for a name that may have capitals, as those of some types do."""
    return strlen(name) == request.sizes[arg] and not strncasecmp(name, request.argv[arg], request.sizes[arg])


cdef int _reply_keys(Request request, const Scan* asked, Records* found) noexcept nogil:
    """Replies with the keys that pass MATCH and TYPE, then frees the array of records."""
    cdef size_t at, begin = request.out_bytes
    cdef int count = 0
    cdef char* record
    for at in range(found.size):
        record = found.records[at]
        if not is_wanted(request, asked, key_of(record), key_bytes(record)):
            continue
        if asked.type_name and not _is_named(request, asked.type_name, type_name(record)):
            continue
        if not _is_gone(request, record):
            request.reply_bulk(key_of(record), key_bytes(record))
            count += 1
    free(found.records)
    request.put_head(begin, c"*", count)
    return 0


cdef inline int _slot_bits(Request request) noexcept nogil:
    return SLOT_BITS if request.db.only_slot < 0 else 0


cdef int _read_scan(Request request, Scan* asked) noexcept nogil:
    """Parses SCAN and unpacks its cursor; returns the slot before which it ends, or 0 if the request is refused."""
    if not read_cursor(request, 1, asked) or not read_options_of_keys(request, 2, asked):
        return 0
    cdef int only = _slot_asked(request, asked), slot_bits = _slot_bits(request)
    cdef uint64_t slot = asked.cursor & (SLOTS - 1) if slot_bits else <uint64_t> only
    asked.cursor = unpack_cursor(request, asked.cursor >> slot_bits, slot_bits) << SLOT_BITS | slot
    if only > <int> slot:
        asked.cursor = only
    return only + 1 if only >= 0 else SLOTS


cdef ScanReach scan_reach(Request request) noexcept nogil:
    """The slots that a SCAN may read; none if it is malformed, which its handler will report."""
    cdef Scan asked
    cdef int end = _read_scan(request, &asked)
    request.error.size = 0
    return ScanReach(asked.cursor & (SLOTS - 1), end, asked.count) if end else ScanReach(0, 0, 0)


cdef int scan(Request request) noexcept nogil:
    cdef Scan asked
    cdef Records found = Records(NULL, 0, 0)
    cdef int end = _read_scan(request, &asked), slot_bits = _slot_bits(request)
    if not end:
        return 0
    cdef uint64_t cursor = _gather(request, &asked, end, &found)
    reply_cursor(request, pack_cursor(request, cursor >> SLOT_BITS, slot_bits) << slot_bits | cursor & ((1 << slot_bits) - 1))
    return _reply_keys(request, &asked, &found)


# CLUSTERSCAN


cdef char[MARK_BYTES] _mark  # a fingerprint of how this node hashes keys


cdef void _make_mark() noexcept:
    cdef uint64_t hashed = hash_of(b"CLUSTERSCAN", 11)
    cdef int at
    for at in range(MARK_BYTES):
        _mark[at] = <char> (c"a" + hashed % 26)
        hashed //= 26


_make_mark()


cdef int _reply_cursor_in_cluster(Request request, const char* mark, size_t mark_size, int slot, uint64_t cursor) noexcept nogil:
    """Writes the first half of the reply, like `reply_cursor`."""
    cdef char[CURSOR_BYTES_MAX] text
    cdef const char* tag = tag_of(slot)
    cdef size_t size = mark_size
    memcpy(text, mark, size)
    memcpy(text + size, b"-{", 2)
    memcpy(text + size + 2, tag, strlen(tag))
    size += 2 + strlen(tag)
    memcpy(text + size, b"}-", 2)
    size += 2 + write_integer(text + size + 2, <int64_t> cursor)
    request.reply(b"*2\r\n", 4)
    return request.reply_bulk(text, size)


cdef inline bint _avoids_moves(Request request) noexcept nogil:
    return request.sizes[1] and request.argv[1][0] == c"!"


cdef bint _read_cluster_cursor(Request request, Scan* asked) noexcept nogil:
    """Parses the cursor into a slot and a position in it; False if the request is refused."""
    cdef const char* text = request.argv[1] + _avoids_moves(request)
    cdef const char* end = request.argv[1] + request.sizes[1]
    cdef const char* tag = <const char*> memchr(text, c"-", end - text)
    cdef const char* number = <const char*> memchr(tag + 1, c"-", end - tag - 1) if tag != NULL else NULL
    cdef int slot = slot_of(text, end - text)
    if number == NULL or number + 1 == end or not read_number(number + 1, end - number - 1, &asked.cursor) or number[1] == c"-":
        request.reply_error(b"ERR Invalid cursor")
        return False
    if asked.slot >= 0 and asked.slot != slot:
        request.reply_error(b"ERR Cursor slot mismatch with SLOT argument")
        return False
    if tag - text != MARK_BYTES or memcmp(text, _mark, MARK_BYTES) or <int> (asked.cursor & (SLOTS - 1)) != slot:
        asked.cursor = slot
    return True


cdef int _end_of_run(Request request, int slot) noexcept nogil:
    """The end of the contiguous range of readable slots that starts at `slot`, which must be readable."""
    cdef const char* readable = bytearray_data(request.db.readable)
    slot += 1
    while slot < SLOTS and readable[slot] and (readable[slot] == SERVED or not _avoids_moves(request)):
        slot += 1
    return slot


cdef ScanReach clusterscan_reach(Request request) noexcept nogil:
    """Like `scan_reach`. A new scan reads no slot."""
    cdef Scan asked
    if not read_options_of_clusters(request, 2, &asked) or not _read_cluster_cursor(request, &asked):
        request.error.size = 0
        return ScanReach(0, 0, 0)
    cdef int slot = asked.cursor & (SLOTS - 1)
    return ScanReach(slot, slot + 1 if max(_slot_asked(request, &asked), asked.slot) >= 0 else SLOTS, asked.count)


cdef int clusterscan(Request request) noexcept nogil:
    cdef Scan asked
    cdef Records found
    cdef int slot, end, only
    cdef uint64_t cursor
    if not request.db.cluster_enabled():
        return request.reply_error(b"ERR This instance has cluster support disabled")
    if not read_options_of_clusters(request, 2, &asked):
        return 0
    found.records, found.size, found.capacity = NULL, 0, 0
    only = _slot_asked(request, &asked)
    if request.sizes[1] == 1 and request.argv[1][0] == c"0":
        slot = -1  # a new scan: the returned cursor routes the client to the first node
    elif _read_cluster_cursor(request, &asked):
        slot = asked.cursor & (SLOTS - 1)
    else:
        return 0
    if only >= 0 and (slot > only or (asked.slot >= 0 and asked.slot != only)):
        reply_cursor(request, 0)
    elif slot < 0 or slot < only:
        _reply_cursor_in_cluster(request, b"0", 1, max(only, asked.slot, 0), 0)
    else:
        end = slot + 1 if max(only, asked.slot) >= 0 else _end_of_run(request, slot)
        cursor = _gather(request, &asked, end, &found)
        if cursor:
            _reply_cursor_in_cluster(request, _mark, MARK_BYTES, cursor & (SLOTS - 1), cursor)
        elif max(only, asked.slot) >= 0 or end == SLOTS:
            reply_cursor(request, 0)
        else:
            _reply_cursor_in_cluster(request, b"0", 1, end, 0)
    return _reply_keys(request, &asked, &found)


cdef int keys(Request request) noexcept nogil:
    cdef const char* pattern = request.argv[1]
    cdef size_t size = request.sizes[1], index, offset, begin = request.out_bytes
    cdef int only = _only_slot(request, pattern, size)
    cdef int slot = _next_slot(request, max(only, 0), SLOTS), end = only + 1 if only >= 0 else SLOTS
    cdef bint wants_all = size == 1 and pattern[0] == c"*"
    cdef const char* record
    cdef int64_t count = 0, now_ms
    now_ms = request.db.fields_ms(request.now_ms)  # 0 for the primary's commands, which see all keys
    while slot < end:
        index = offset = 0
        while True:
            record = following(table_at(request.db.slots, slot), &index, &offset)
            if record == NULL:
                break
            if record[0] & TIMED and expiry_of(record) <= now_ms:
                continue
            if wants_all or matches(pattern, size, key_of(record), key_bytes(record), False):
                request.reply_bulk(key_of(record), key_bytes(record))
                count += 1
        slot = _next_slot(request, slot + 1, end)
    request.put_head(begin, c"*", count)
    return 0


# RANDOMKEY and DBSIZE


cdef char* _random_key(Request request) noexcept nogil:
    """A uniformly random record; NULL if there is none.

    Draws a slot and a position, as if every slot were as long as the longest, and retries if the position is
    empty. If no draw hits, it counts through the keys up to a random index instead. That also lowers `longest`,
    which does not follow removals.
    """
    cdef const Table* table
    cdef const Table* chosen = NULL
    cdef int64_t target
    cdef uint64_t drawn
    cdef Py_ssize_t longest = 0
    cdef int _, slot
    if not request.db.count:
        return NULL
    if request.db.only_slot >= 0:
        return random_record(table_at(request.db.slots, request.db.only_slot), &request.random)
    for _ in range(DRAWS):
        drawn = next_random(&request.random)
        table = table_at(request.db.slots, <int> (drawn & (SLOTS - 1)))
        if table != NULL and <int64_t> ((drawn >> 32) * request.db.longest >> 32) < table.count:
            return random_record(table, &request.random)
    target = below(&request.random, request.db.count)
    for slot in range(SLOTS):
        table = table_at(request.db.slots, slot)
        if table != NULL:
            if target >= 0:
                chosen = table
            target -= table.count
            longest = max(longest, table.count)
    request.db.longest = longest
    return random_record(chosen, &request.random)


cdef int randomkey(Request request) noexcept nogil:
    cdef int _
    cdef char* record
    for _ in range(RANDOM_TRIES):
        record = _random_key(request)
        if record == NULL:
            return request.reply_null()
        if not _is_gone(request, record):
            return request.reply_bulk(key_of(record), key_bytes(record))
    # A replica may hold only keys that its primary has yet to expire; return one of them.
    record = _random_key(request)
    return request.reply_null() if record == NULL else request.reply_bulk(key_of(record), key_bytes(record))


cdef int dbsize(Request request) noexcept nogil:
    return request.reply_integer(published_count(&request.db.count))


_OF_KEYS = {"group": "generic", "categories": ["keyspace"], "flags": READONLY, "keys": []}

compiled(
    engine_handler(scan), b"SCAN", "Returns a batch of keys, and the cursor for the next call.",
    arity=-2, since="2.8.0", complexity="O(1) per call, O(N) for a full scan, N: keys",
    tips=["nondeterministic_output", "request_policy:special", "response_policy:special"], route=Route.SESSION,
    traits=Trait.WHOLE_DATABASE | Trait.RUNS_IN_WORKER, **_OF_KEYS,
)
compiled(
    engine_handler(clusterscan), b"CLUSTERSCAN",
    "Scans a whole cluster: returns a batch of keys, and a cursor that routes the next call to the right node.",
    arity=-2, group="cluster", since="9.1.0", flags=READONLY, keys=[key_at(1, KeyFlag.NOT_KEY)],
    complexity="O(1) per call, O(N) for a full scan, N: keys", categories=["keyspace"],
    tips=["nondeterministic_output", "request_policy:special", "response_policy:special"], route=Route.CLUSTER_ONLY,
    traits=Trait.RUNS_IN_WORKER,
)
compiled(
    engine_handler(keys), b"KEYS", "Returns all keys that match a pattern.",
    arity=2, group="generic", since="1.0.0", flags=READONLY, keys=[], complexity="O(N), N: keys in the database",
    categories=["keyspace", "dangerous"], tips=["request_policy:all_shards", "nondeterministic_output_order"], route=Route.SESSION,
    traits=Trait.WHOLE_DATABASE,
)
compiled(
    engine_handler(randomkey), b"RANDOMKEY", "Returns a random key.",
    arity=1, since="1.0.0", complexity="O(1)",
    tips=["request_policy:all_shards", "response_policy:special", "nondeterministic_output"], route=Route.SESSION,
    traits=Trait.WHOLE_DATABASE, **_OF_KEYS,
)
compiled(
    engine_handler(dbsize), b"DBSIZE", "Returns the number of keys in the selected database.",
    arity=1, group="server", since="1.0.0", flags=READONLY | FAST, keys=[], complexity="O(1)", categories=["keyspace"],
    tips=["request_policy:all_shards", "response_policy:agg_sum"], route=Route.SESSION,
    traits=Trait.WHOLE_DATABASE | Trait.RUNS_IN_WORKER,
)
