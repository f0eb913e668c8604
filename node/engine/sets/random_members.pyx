# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""SPOP and SRANDMEMBER: uniformly random members.

SPOP is propagated as an SREM of the popped members, or as DEL if its count took the whole set. If it has rebuilt a
big set, a SUNIONSTORE follows, or a replica's set would take up to three times the memory.
"""

from libc.stdint cimport INT64_MAX, int64_t
from libc.string cimport memset

from node.engine.command cimport engine_handler
from node.engine.core.counts cimport signed_count
from node.engine.core.index cimport Cell, Index, add_new, close_index, open_index
from node.engine.core.items cimport read_item, skip_item
from node.engine.core.limits cimport Limits
from node.engine.core.memory cimport allocate, free
from node.engine.core.numbers cimport parse_integer
from node.engine.core.random cimport below
from node.engine.core.records cimport TIMED, big_value, expiry_of, is_big
from node.engine.request cimport MISSING, FAILED, Key, Request
from node.engine.rewriting cimport PROPAGATED_COPIES, rewrite_integer, rewrite_text
from node.engine.sets.common cimport drop_if_empty, find_set, read_set, reply_all, reply_member, set_head
from node.engine.sets.value cimport (
    DIGITS_MAX, Cursor, Draft, Member, become, close_draft, draft_member, finish_draft, first_item, has_ints, next_member,
    open_cursor, random_member, remove_member, set_length, spell,
)

from node.registry.keyspec import key as key_at
from node.registry.spec import ACCESS, DELETE, FAST, READONLY, RO, RW, WRITE, Trait, compiled


cdef enum:
    PROPAGATED_MAX = 1024  # members per propagated SREM
    FEW = 4  # up to this many are drawn one by one
    ON_STACK = 128
    REPLY_COPIES = 3

    REPEATS_MAX = 10000000  # repeated elements per reply: a count of -9 * 10**18 must not crash the node


# Popping


cdef int spop(Request request) noexcept nogil:
    cdef Key key
    cdef int64_t count = 1
    cdef int found
    if request.argc > 3:
        return request.reply_syntax_error()
    if request.argc == 3 and (not parse_integer(request.argv[2], request.sizes[2], &count) or count < 0):
        return request.reply_error(b"ERR value is out of range, must be positive")
    found = find_set(request, &key, 1)
    if found == FAILED:
        return 0
    if request.argc == 3:
        if found == MISSING or not count:
            return request.reply_length(set_head(request), 0)
        count = min(count, <int64_t> set_length(key.record))
        if count > FEW and not request.has_memory(_needed_bytes(request, key.record, count)):
            return 0
        request.reply_length(set_head(request), count)
    elif found == MISSING:
        return request.reply_null()
    if request.argc == 3 and count == <int64_t> set_length(key.record):
        _take_all(request, &key)
        return 0
    if _rebuilds(key.record, count):
        _take_most(request, &key, count)
    else:
        _take_one_by_one(request, &key, count)
    request.changed(&key, c"s", b"spop")
    drop_if_empty(request, &key)
    return 0


cdef inline bint _rebuilds(const char* record, int64_t count) noexcept nogil:
    return count > FEW and not (is_big(record) and (<int64_t> set_length(record) - count) * 5 > count)


cdef size_t _needed_bytes(Request request, const char* record, int64_t count) noexcept nogil:
    """An estimate for the reply, the propagated commands and a rebuilt set."""
    cdef size_t left = set_length(record) - count, member_bytes = 0
    if is_big(record):
        member_bytes = big_value(record).type.bytes(big_value(record), count) // set_length(record)
    cdef size_t copies = REPLY_COPIES + (PROPAGATED_COPIES if request.is_followed and left else 0)
    return member_bytes * (copies * count + (2 * left if _rebuilds(record, count) else 0))


cdef void _take_all(Request request, Key* key) noexcept nogil:
    reply_all(request, key.record)
    request.changed(key, c"s", b"spop")
    request.remove(key)
    request.rewrite_as_del(key)


cdef void _propagate(Request request, const Key* key, Member* member, int64_t nth, int64_t count) noexcept nogil:
    """Replies with the `nth` of `count` popped members, and propagates its removal."""
    cdef char[DIGITS_MAX] digits
    cdef Member spelled = member[0]
    spell(&spelled, digits)
    request.reply_bulk(spelled.text, spelled.size)
    if nth % PROPAGATED_MAX == 0:
        request.rewrite(2 + <int> min(<int64_t> PROPAGATED_MAX, count - nth))
        request.rewrite_arg(b"SREM", 4)
        request.rewrite_arg(key.name, key.size)
    request.rewrite_arg(spelled.text, spelled.size)


cdef void _take_one_by_one(Request request, Key* key, int64_t count) noexcept nogil:
    cdef Member member
    cdef int64_t nth
    for nth in range(count):
        random_member(key.record, &member, &request.random)
        _propagate(request, key, &member, nth, count)
        remove_member(key, &member)


cdef void _take_most(Request request, Key* key, int64_t count) noexcept nogil:
    """Pops in one pass, building a new set of the remaining members. It is as compact as in Redis."""
    cdef Draft rest
    cdef Cursor cursor
    cdef Member member
    cdef const void* value
    cdef size_t size, left = set_length(key.record)
    cdef int64_t nth = 0
    cdef int kind
    cdef Limits limits = request.db.small
    if not is_big(key.record):  # it stays small, even if the limits have been lowered
        limits.set_ints = limits.set_entries = limits.set_value = INT64_MAX
    memset(&rest, 0, sizeof(Draft))
    rest.has_args = not has_ints(key.record)
    open_cursor(&cursor, key.record)
    while next_member(&cursor, &member):
        if <int64_t> below(&request.random, left) < count - nth:
            _propagate(request, key, &member, nth, count)
            nth += 1
        else:
            draft_member(&rest, &limits, &member)
        left -= 1
    if is_big(key.record):
        _propagate_rebuild(request, key)
    kind = finish_draft(&rest, &limits, &value, &size)
    become(key, kind, value, size)
    close_draft(&rest)


cdef void _propagate_rebuild(Request request, const Key* key) noexcept nogil:
    request.rewrite(3)
    rewrite_text(request, b"SUNIONSTORE")
    request.rewrite_arg(key.name, key.size)
    request.rewrite_arg(key.name, key.size)
    if key.record[0] & TIMED:
        request.rewrite(3)
        rewrite_text(request, b"PEXPIREAT")
        request.rewrite_arg(key.name, key.size)
        rewrite_integer(request, expiry_of(key.record))


# Reading


cdef int srandmember(Request request) noexcept nogil:
    cdef Key key
    cdef Member member
    cdef int64_t count = 1
    cdef int found
    if request.argc > 3:
        return request.reply_syntax_error()
    if request.argc == 3:
        if not signed_count(request, 2, &count):
            return 0
    found = read_set(request, &key, 1)
    if found == FAILED:
        return 0
    if request.argc == 2:
        if found == MISSING:
            return request.reply_null()
        random_member(key.record, &member, &request.random)
        reply_member(request, &member)
        return 0
    if found == MISSING or not count:
        return request.reply(b"*0\r\n", 4)
    if count < -REPEATS_MAX:
        return request.reply_error(b"ERR value is out of range")
    if count < 0:
        request.reply_length(c"*", -count)
        _reply_repeats(request, key.record, -count)
        return 0
    count = min(count, <int64_t> set_length(key.record))
    request.reply_length(c"*", count)
    if count == <int64_t> set_length(key.record):
        reply_all(request, key.record)
    elif not is_big(key.record):
        _reply_some_of_few(request, key.record, count)
    elif count * 3 < <int64_t> set_length(key.record):
        _reply_few(request, key.record, count)
    else:
        _reply_many(request, key.record, count)
    return 0


cdef void _reply_repeats(Request request, const char* record, int64_t count) noexcept nogil:
    """Replies with `count` random members; repeats are possible."""
    cdef const char* on_stack[ON_STACK]
    cdef const char** items = NULL
    cdef const char* item
    cdef Member member
    cdef size_t size = set_length(record), rank
    if is_big(record) or has_ints(record) or count <= FEW:
        while count:
            random_member(record, &member, &request.random)
            reply_member(request, &member)
            count -= 1
        return
    items = &on_stack[0] if size <= ON_STACK else <const char**> allocate(size * sizeof(char*))
    item = first_item(record)
    for rank in range(size):
        items[rank] = item
        item = skip_item(item)
    while count:
        read_item(items[below(&request.random, size)], &member.text, &member.size)
        request.reply_bulk(member.text, member.size)
        count -= 1
    if items != &on_stack[0]:
        free(items)


cdef void _reply_some_of_few(Request request, const char* record, int64_t count) noexcept nogil:
    """Replies with `count` members (not all) of a small set: draws their indexes, then makes one pass."""
    cdef unsigned char on_stack[ON_STACK]
    cdef unsigned char* drawn = &on_stack[0]
    cdef size_t size = set_length(record), rank
    cdef bint leaves = 2 * count > <int64_t> size  # draw the members to leave out, since they are fewer
    cdef int64_t left = <int64_t> size - count if leaves else count
    cdef Cursor cursor
    cdef Member member
    if size >> 3 >= ON_STACK:
        drawn = <unsigned char*> allocate((size >> 3) + 1)
    memset(drawn, 0, (size >> 3) + 1)
    while left:
        rank = below(&request.random, size)
        left -= not drawn[rank >> 3] >> (rank & 7) & 1
        drawn[rank >> 3] |= <unsigned char> (1 << (rank & 7))
    open_cursor(&cursor, record)
    rank = 0
    while next_member(&cursor, &member):
        if (drawn[rank >> 3] >> (rank & 7) & 1) != leaves:
            reply_member(request, &member)
        rank += 1
    if drawn != &on_stack[0]:
        free(drawn)


cdef void _reply_few(Request request, const char* record, int64_t count) noexcept nogil:
    """Replies with `count` members of a big set that has far more."""
    cdef Index drawn
    cdef Member member
    if not request.has_memory(4 * count * sizeof(Cell)):
        return
    open_index(&drawn, count)
    while count:
        random_member(record, &member, &request.random)
        if add_new(&drawn, member.text, member.size):
            request.reply_bulk(member.text, member.size)
            count -= 1
    close_index(&drawn)


cdef void _reply_many(Request request, const char* record, int64_t count) noexcept nogil:
    """Replies with `count` members of a big set that has not many more, in one pass."""
    cdef Cursor cursor
    cdef Member member = Member(NULL, 0, 0, 0)
    cdef size_t left = set_length(record)
    open_cursor(&cursor, record)
    while count and next_member(&cursor, &member):
        if <int64_t> below(&request.random, left) < count:
            request.reply_bulk(member.text, member.size)
            count -= 1
        left -= 1


# Command declarations: see node.registry.spec


OF_SETS = {"group": "set", "categories": ["set"], "tips": ["nondeterministic_output"]}

compiled(
    engine_handler(spop), b"SPOP", "Removes and returns a random member of a set, or up to a count of members.",
    arity=-2, since="1.0.0", flags=WRITE | FAST, keys=[key_at(1, RW | ACCESS | DELETE)],
    complexity="O(M), M: members removed", traits=Trait.SHORT_WITHOUT_COUNT, **OF_SETS,
)
compiled(
    engine_handler(srandmember), b"SRANDMEMBER", "Returns random members of a set; they are distinct unless the count is negative.",
    arity=-2, since="1.0.0", flags=READONLY, keys=[key_at(1, RO | ACCESS)], complexity="O(M), M: members returned",
    traits=Trait.SHORT_WITHOUT_COUNT, **OF_SETS,
)
