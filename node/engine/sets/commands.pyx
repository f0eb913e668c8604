# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Commands on a single set, and SMOVE. Random members are in random_members.pyx, set operations in algebra.pyx.

Removing the last member removes the key.

Source: the pages of these commands; t_set.c of Redis 7.2 for the order of checks.
"""

from libc.stdint cimport int64_t
from libc.string cimport memcpy, memmove

from node.engine.command cimport engine_handler
from node.engine.core.items cimport find_item, item_bytes, write_item
from node.engine.core.memory cimport free
from node.engine.core.numbers cimport parse_integer
from node.engine.core.records cimport VALUE, is_big, key_bytes, key_of
from node.engine.request cimport FOUND, MISSING, FAILED, Key, Request
from node.engine.scan cimport Records, Scan, begin_scan, is_wanted, read_cursor
from node.engine.sets.common cimport drop_if_empty, find_set, member_at, read_set, reply_all, set_head
from node.engine.sets.value cimport (
    COUNT_BYTES, DIGITS_MAX, PACKED_SET, BigSet, Cursor, Member, add_member, prefetch_members, big_set, expect_members,
    has_member, ints_kind, new_set, next_member, open_cursor, remove_member, set_length, spell, width_for,
)
from node.engine.core.table cimport Table

from node.registry.keyspec import key as key_at
from node.registry.spec import ACCESS, DELETE, DENYOOM, FAST, INSERT, READONLY, RO, RW, WRITE, compiled


cdef enum:
    BATCH = 16  # members per batch of lookups
    FEW = 16  # the most members for which a new set is built in one go
    FEW_BYTES = 1024

cdef const char* NO_MEMBERS = b"\0\0\0\0"


# Writing


cdef int sadd(Request request) noexcept nogil:
    cdef Key key
    cdef int added
    if find_set(request, &key, 1) == FAILED:
        return 0
    added = _add_args(request, &key, 2, request.argc)
    if added:
        request.changed(&key, c"s", b"sadd")
    return request.reply_integer(added)


cdef int _add_args(Request request, Key* key, int arg, int end) noexcept nogil:
    """Adds the arguments from `arg` up to `end` to a set, created if needed; returns how many are new."""
    cdef Member[BATCH] members
    cdef int added = 0, count, nth
    if key.record != NULL:
        expect_members(key, &request.db.small, end - arg)
    else:
        added = _create_few(request, key, arg, end)
        if added:
            return added
        _create(request, key, arg, end)
    while arg < end:
        count = _take_args(request, &arg, end, key.record, members)
        for nth in range(count):
            added += add_member(key, &request.db.small, &members[nth])
    return added


cdef int _take_args(Request request, int* arg, int end, const char* record, Member* members) noexcept nogil:
    """Reads up to BATCH members from the arguments, and prefetches their entries in the set."""
    cdef int count = 0
    while count < BATCH and arg[0] < end:
        member_at(request, arg[0], &members[count])
        arg[0] += 1
        count += 1
    if count > 1:
        prefetch_members(record, members, count)
    return count


cdef void _create(Request request, Key* key, int arg, int end) noexcept nogil:
    """Stores an empty set at a missing key, in the encoding that SADD of these members starts with."""
    cdef int64_t number
    cdef BigSet* set
    if end - arg <= request.db.small.set_ints and parse_integer(request.argv[arg], request.sizes[arg], &number):
        request.put(key, ints_kind(2), NO_MEMBERS, 0)
    elif end - arg <= request.db.small.set_entries:
        request.put(key, PACKED_SET, NO_MEMBERS, COUNT_BYTES)
    else:
        set = new_set()
        request.put(key, VALUE, &set, 8)


cdef int _create_few(Request request, Key* key, int first, int end) noexcept nogil:
    """Builds a new set of few members in one go; returns its size, or 0 if that is not possible."""
    cdef char[FEW_BYTES] value
    cdef char* behind = &value[COUNT_BYTES]
    cdef int arg, count = _create_few_ints(request, key, first, end)
    cdef size_t position
    if count:
        return count
    if end - first > min(<int64_t> FEW, request.db.small.set_entries):
        return 0
    for arg in range(first, end):
        if <int64_t> request.sizes[arg] > request.db.small.set_value:
            return 0
        if item_bytes(request.sizes[arg]) > <size_t> (&value[FEW_BYTES] - behind):
            return 0
        if find_item(&value[COUNT_BYTES], behind, request.argv[arg], request.sizes[arg], &position) == NULL:
            behind = write_item(behind, request.argv[arg], request.sizes[arg])
            count += 1
    memcpy(value, &count, COUNT_BYTES)
    request.put(key, PACKED_SET, value, behind - &value[0])
    return count


cdef int _create_few_ints(Request request, Key* key, int first, int end) noexcept nogil:
    """Like `_create_few`, if all members are integers."""
    cdef int64_t[FEW] numbers
    cdef char[8 * FEW] value
    cdef int64_t number
    cdef int arg, count = 0, width = 2, at
    if end - first > min(<int64_t> FEW, request.db.small.set_ints):
        return 0
    for arg in range(first, end):
        if not parse_integer(request.argv[arg], request.sizes[arg], &number):
            return 0
        at = count
        while at and numbers[at - 1] >= number:
            at -= 1
        if at < count and numbers[at] == number:
            continue
        memmove(&numbers[at + 1], &numbers[at], (count - at) * sizeof(int64_t))
        numbers[at] = number
        count += 1
        width = max(width, width_for(number))
    for at in range(count):
        memcpy(&value[width * at], &numbers[at], width)  # little-endian
    request.put(key, ints_kind(width), value, width * count)
    return count


cdef int srem(Request request) noexcept nogil:
    cdef Key key
    cdef Member[BATCH] members
    cdef int found = find_set(request, &key, 1), arg = 2, removed = 0, count, nth
    if found == FAILED:
        return 0
    while found and arg < request.argc:
        count = _take_args(request, &arg, request.argc, key.record, members)
        for nth in range(count):
            removed += remove_member(&key, &members[nth])
    if removed:
        request.changed(&key, c"s", b"srem")
        drop_if_empty(request, &key)
    return request.reply_integer(removed)


cdef int smove(Request request) noexcept nogil:
    cdef Key source, target
    cdef Member member
    cdef int found = find_set(request, &source, 1)
    if found == FAILED:
        return 0
    if found == MISSING:
        return request.reply_integer(0)
    if find_set(request, &target, 2) == FAILED:
        return 0
    if target.was_expired:  # removing an expired key moves entries
        request.find(&source, 1)
    member_at(request, 3, &member)
    if source.record == target.record:
        return request.reply_integer(has_member(source.record, &member))
    if not remove_member(&source, &member):
        return request.reply_integer(0)
    request.changed(&source, c"s", b"srem")
    if drop_if_empty(request, &source):
        request.find(&target, 2)
    if _add_args(request, &target, 3, 4):
        request.changed(&target, c"s", b"sadd")
    return request.reply_integer(1)


# Reading


cdef int scard(Request request) noexcept nogil:
    cdef Key key
    cdef int found = read_set(request, &key, 1)
    return 0 if found == FAILED else request.reply_integer(set_length(key.record) if found else 0)


cdef int sismember(Request request) noexcept nogil:
    cdef Key key
    cdef Member member
    cdef bint reports_missing = request.argc == 4 and request.arg_is(3, b"xx")
    if request.argc > 3 and not reports_missing:
        return request.reply_error(b"ERR wrong number of arguments for 'sismember' command")
    cdef int found = read_set(request, &key, 1)
    if found != FOUND:
        return 0 if found == FAILED else request.reply_integer(-1 if reports_missing else 0)
    member_at(request, 2, &member)
    return request.reply_integer(has_member(key.record, &member))


cdef int smismember(Request request) noexcept nogil:
    cdef Key key
    cdef Member[BATCH] members
    cdef int found = read_set(request, &key, 1), arg = 2, count, nth
    if found == FAILED:
        return 0
    request.reply_length(c"*", request.argc - 2)
    while arg < request.argc:
        if not found:
            request.reply(b":0\r\n", 4)
            arg += 1
            continue
        count = _take_args(request, &arg, request.argc, key.record, members)
        for nth in range(count):
            request.reply_integer(has_member(key.record, &members[nth]))
    return 0


cdef int smembers(Request request) noexcept nogil:
    cdef Key key
    cdef int found = read_set(request, &key, 1)
    if found == FAILED:
        return 0
    request.reply_length(set_head(request), set_length(key.record) if found else 0)
    if found:
        reply_all(request, key.record)
    return 0


cdef int sscan(Request request) noexcept nogil:
    cdef Key key
    cdef Scan scan
    cdef Cursor cursor
    cdef Member member
    cdef Records found
    cdef char[DIGITS_MAX] digits
    cdef const Table* table = NULL
    cdef size_t position, replied = 0, at
    cdef int there
    if not read_cursor(request, 2, &scan):
        return 0
    there = read_set(request, &key, 1)
    if there == FOUND and is_big(key.record):
        table = &big_set(key.record).table
    if not begin_scan(request, there, table, NULL, &scan, &found):
        return 0
    position = request.out_bytes
    for at in range(found.size):
        if is_wanted(request, &scan, key_of(found.records[at]), key_bytes(found.records[at])):
            request.reply_bulk(key_of(found.records[at]), key_bytes(found.records[at]))
            replied += 1
    free(found.records)
    if not is_big(key.record):
        open_cursor(&cursor, key.record)
        while next_member(&cursor, &member):
            spell(&member, digits)
            if is_wanted(request, &scan, member.text, member.size):
                request.reply_bulk(member.text, member.size)
                replied += 1
    request.put_head(position, c"*", replied)
    return 0


# Command declarations: see node.registry.spec


OF_SETS = {"group": "set", "categories": ["set"]}
READS = [key_at(1, RO | ACCESS)]

compiled(
    engine_handler(sadd), b"SADD", "Adds members to a set, creating the set if needed; returns how many are new.",
    arity=-3, since="1.0.0", flags=WRITE | DENYOOM | FAST, keys=[key_at(1, RW | INSERT)],
    complexity="O(M), M: members given", **OF_SETS,
)
compiled(
    engine_handler(srem), b"SREM", "Removes members from a set; returns how many were removed.",
    arity=-3, since="1.0.0", flags=WRITE | FAST, keys=[key_at(1, RW | DELETE)],
    complexity="O(M), M: members given", **OF_SETS,
)
compiled(
    engine_handler(smove), b"SMOVE", "Takes a member out of one set and puts it into another.",
    arity=4, since="1.0.0", flags=WRITE | FAST, keys=[key_at(1, RW | ACCESS | DELETE), key_at(2, RW | INSERT)],
    complexity="O(1)", **OF_SETS,
)
compiled(
    engine_handler(scard), b"SCARD", "Returns how many members a set has, or 0 if the key is missing.",
    arity=2, since="1.0.0", flags=READONLY | FAST, keys=[key_at(1, RO)], complexity="O(1)", **OF_SETS,
)
compiled(
    engine_handler(sismember), b"SISMEMBER", "Returns whether a set has a member; with XX, -1 if the key is missing.",
    arity=-3, since="1.0.0", flags=READONLY | FAST, keys=[key_at(1, RO)], complexity="O(1)", **OF_SETS,
)
compiled(
    engine_handler(smismember), b"SMISMEMBER", "Returns, for each given member, whether it is in a set.",
    arity=-3, since="6.2.0", flags=READONLY | FAST, keys=READS, complexity="O(M), M: members given", **OF_SETS,
)
compiled(
    engine_handler(smembers), b"SMEMBERS", "Returns every member of a set.",
    arity=2, since="1.0.0", flags=READONLY, keys=READS, complexity="O(N)",
    tips=["nondeterministic_output_order"], **OF_SETS,
)
compiled(
    engine_handler(sscan), b"SSCAN", "Returns a batch of a set's members, and the cursor for the next call.",
    arity=-3, since="2.8.0", flags=READONLY, keys=READS, complexity="O(1) per call, O(N) for a full scan",
    tips=["nondeterministic_output"], **OF_SETS,
)
