# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Unions, intersections and differences of sets: returned, stored or counted.

An intersection looks up the smallest set's members in the others, so its cost depends on the smallest set. A
difference looks up the first set's members in each of the others, or in one index of them all, whichever is
less work. A union returns the largest set as it is, then the new members of the others.

Members are looked up in batches, so that their memory accesses overlap. A small set gets an index first.
"""

from libc.stdint cimport int64_t
from libc.stdlib cimport qsort
from libc.string cimport memset

from node.base.free_memory cimport can_allocate
from node.engine.command cimport engine_handler
from node.engine.core.index cimport Cell, Index, add_new, close_index, is_indexed, open_index
from node.engine.core.memory cimport allocate, free, prefetch
from node.engine.core.numbers cimport parse_integer
from node.engine.core.records cimport is_big
from node.engine.request cimport FAILED, Key, Request
from node.engine.sets.common cimport read_set, reply_member, set_head, store_set
from node.engine.sets.sizing cimport free_refused, has_room_for_member
from node.engine.sets.value cimport (
    DIGITS_MAX, Cursor, Draft, Member, close_draft, prefetch_members, draft_member, has_ints, has_member, new_set, next_member,
    open_cursor, set_length, spell,
)
from node.engine.strings.hyperloglog cimport REGISTERS, estimate_all, note_element

from node.registry.keyspec import counted_keys, key as key_at, keys
from node.registry.spec import ACCESS, DENYOOM, OW, READONLY, RO, UPDATE, WRITE, compiled


cdef enum:
    INDEXED_BYTES = 64  # the most that an index takes for a member
    FIRST_SEEN = 1 << 15  # the capacity that `Seen` starts with, at most
    ON_STACK = 8
    UNCHECKED_INDEXES = 128
    BATCH = 16  # members per batch of lookups
    FEW = 4  # up to this many members or lookups, an index does not pay


cdef struct Source:
    const char* record  # NULL: the key is missing
    size_t size
    Index* index  # of its strings; NULL: not indexed


cdef struct Sources:
    Source* all
    int count
    Source[ON_STACK] few


cdef struct Seen:  # members of several sets
    Index index
    size_t room  # for so many more members
    size_t numbers  # how many members of the sets are stored as integers
    void** digits  # the previous such block, then the text of integer members, which the index points to
    char* next_digits


cdef struct Outcome:
    bint stores, replies  # neither: only count
    bint is_refused
    Draft draft
    size_t built_bytes  # of the draft
    int64_t count
    int64_t limit  # stop counting here; 0: no limit


# Sources


cdef bint _read_sources(Request request, Sources* sources, int arg, int count) noexcept nogil:
    """Looks up `count` sets from argument `arg` on; False if refused. Call `_close` in either case."""
    cdef Key key
    cdef Source* source
    cdef int nth, found
    sources.count = count
    sources.all = &sources.few[0] if count <= ON_STACK else <Source*> allocate(count * sizeof(Source))
    memset(sources.all, 0, count * sizeof(Source))
    for nth in range(count):
        source = &sources.all[nth]
        found = read_set(request, &key, arg + nth)
        if found == FAILED:
            return False
        if found:
            source.record, source.size = key.record, set_length(key.record)
    return True


cdef void _close(Sources* sources) noexcept nogil:
    cdef int nth
    for nth in range(sources.count):
        if sources.all[nth].index != NULL:
            close_index(sources.all[nth].index)
            free(sources.all[nth].index)
    if sources.all != &sources.few[0]:
        free(sources.all)


cdef int _compare_sizes(const void* one, const void* other) noexcept nogil:
    cdef size_t first = (<const Source*> one).size, second = (<const Source*> other).size
    return (first > second) - (first < second)


cdef void _sort(Sources* sources, int first) noexcept nogil:
    """Sorts the sets from index `first` on by ascending size."""
    qsort(&sources.all[first], sources.count - first, sizeof(Source), _compare_sizes)


# Members


cdef int _next_members(Cursor* cursor, Member* members) noexcept nogil:
    """Reads up to BATCH members; returns how many."""
    cdef int count = 0
    while count < BATCH and next_member(cursor, &members[count]):
        count += 1
    return count


cdef void _expect_questions(Sources* sources, int nth, size_t count) noexcept nogil:
    """Prepares a set for `count` lookups: indexes a small set if that pays."""
    cdef Source* source = &sources.all[nth]
    cdef Cursor cursor
    cdef Member member = Member(NULL, 0, 0, 0)
    if count <= FEW or source.size <= FEW or is_big(source.record) or has_ints(source.record):
        return
    if nth > UNCHECKED_INDEXES and not can_allocate(sizeof(Index) + INDEXED_BYTES * source.size):
        return
    source.index = <Index*> allocate(sizeof(Index))
    open_index(source.index, source.size)
    open_cursor(&cursor, source.record)
    while next_member(&cursor, &member):
        add_new(source.index, member.text, member.size)


cdef int _chosen(const Source* source, Member* members, int count, bint is_there) noexcept nogil:
    """Keeps the members that are in the set (`is_there`) or those that are not; returns how many."""
    cdef char[DIGITS_MAX] digits
    cdef Member member
    cdef int nth, chosen = 0
    cdef bint found
    if source.record == NULL:
        return 0 if is_there else count
    if source.index == NULL:
        prefetch_members(source.record, members, count)
    for nth in range(count):
        if source.index != NULL:
            member = members[nth]
            spell(&member, digits)
            found = is_indexed(source.index, member.text, member.size)
        else:
            found = has_member(source.record, &members[nth])
        if found == is_there:
            members[chosen] = members[nth]
            chosen += 1
    return chosen


cdef inline bint _wants_more(const Outcome* outcome) noexcept nogil:
    return not outcome.is_refused and (not outcome.limit or outcome.count < outcome.limit)


cdef bint _give(Request request, Outcome* outcome, const Member* members, int count) noexcept nogil:
    """Adds members to the outcome; False when no more are wanted."""
    cdef int nth
    outcome.count += count
    for nth in range(count if outcome.stores or outcome.replies else 0):
        if outcome.replies:
            reply_member(request, &members[nth])
        elif has_room_for_member(request, &outcome.built_bytes, 0 if members[nth].text == NULL else members[nth].size):
            draft_member(&outcome.draft, &request.db.small, &members[nth])
        else:
            outcome.is_refused = True
            break
    return _wants_more(outcome)


# Members of several sets


cdef void _open_seen(Seen* seen, const Source* sources, int count) noexcept nogil:
    """Opens `seen` for the members of `count` sets. It grows on demand, since they may repeat."""
    cdef size_t total = 0
    cdef int nth
    seen.numbers, seen.digits = 0, NULL
    for nth in range(count):
        total += sources[nth].size
        if sources[nth].record != NULL and has_ints(sources[nth].record):
            seen.numbers += sources[nth].size
    seen.room = min(total, <size_t> FIRST_SEEN)
    open_index(&seen.index, seen.room)
    _add_digits(seen)


cdef void _add_digits(Seen* seen) noexcept nogil:
    cdef void** block = <void**> allocate(sizeof(void*) + min(seen.numbers, seen.room) * DIGITS_MAX)
    block[0] = seen.digits
    seen.digits, seen.next_digits = block, <char*> &block[1]


cdef bint _grow_seen(Request request, Seen* seen) noexcept nogil:
    """Doubles the capacity; False if the request is refused."""
    cdef Index old = seen.index  # too large to have its cells inside
    cdef size_t cells = old.mask + 1, at
    if not request.has_memory(2 * cells * sizeof(Cell) + min(seen.numbers, cells // 2) * DIGITS_MAX):
        return False
    open_index(&seen.index, cells)
    for at in range(cells):
        prefetch(old.cells[(at + 2 * BATCH) & old.mask].text)
        if old.cells[at].text != NULL:
            add_new(&seen.index, old.cells[at].text, old.cells[at].size)
    close_index(&old)
    seen.room = cells // 2
    _add_digits(seen)
    return True


cdef int _remember(Request request, Outcome* outcome, Seen* seen, Member* members, int count) noexcept nogil:
    """Adds members to `seen`, and keeps those that are new; returns how many."""
    cdef int nth, kept = 0
    cdef bint is_number
    for nth in range(count):
        if not seen.room and not _grow_seen(request, seen):
            outcome.is_refused = True
            return 0
        is_number = members[nth].text == NULL
        spell(&members[nth], seen.next_digits)
        if add_new(&seen.index, members[nth].text, members[nth].size):
            seen.next_digits += members[nth].size if is_number else 0
            seen.room -= 1
            members[kept] = members[nth]
            kept += 1
    return kept


cdef void _close_seen(Seen* seen) noexcept nogil:
    close_index(&seen.index)
    while (block := seen.digits) != NULL:
        seen.digits = <void**> block[0]
        free(block)


# The operations


cdef void _intersect(Request request, Sources* sources, Outcome* outcome) noexcept nogil:
    cdef Cursor cursor
    cdef Member[BATCH] members
    cdef int count, nth
    _sort(sources, 0)
    if not sources.all[0].size:
        return
    for nth in range(1, sources.count):
        _expect_questions(sources, nth, sources.all[0].size)
    open_cursor(&cursor, sources.all[0].record)
    count = _next_members(&cursor, members)
    while count:
        for nth in range(1, sources.count):
            count = _chosen(&sources.all[nth], members, count, True)
        if not _give(request, outcome, members, count):
            return
        count = _next_members(&cursor, members)


cdef void _unite(Request request, Sources* sources, Outcome* outcome) noexcept nogil:
    cdef Source* largest
    cdef Cursor cursor
    cdef Member[BATCH] members
    cdef size_t others = 0
    cdef int count, nth
    _sort(sources, 0)
    largest = &sources.all[sources.count - 1]
    if not largest.size:
        return
    if outcome.stores or outcome.replies:
        open_cursor(&cursor, largest.record)
        while count := _next_members(&cursor, members):
            if not _give(request, outcome, members, count):
                return
    else:
        outcome.count = largest.size
    for nth in range(sources.count - 1):
        others += sources.all[nth].size
    if others and _wants_more(outcome):
        _expect_questions(sources, sources.count - 1, others)
        _add_others(request, sources, outcome)


cdef void _add_others(Request request, Sources* sources, Outcome* outcome) noexcept nogil:
    """Adds the members that are not in the largest set, which is the last one."""
    cdef int last = sources.count - 1, nth, count
    cdef Cursor cursor
    cdef Member[BATCH] members
    cdef Seen seen  # only needed with several other sets
    if last > 1:
        _open_seen(&seen, sources.all, last)
    for nth in range(last):
        if not sources.all[nth].size:
            continue
        open_cursor(&cursor, sources.all[nth].record)
        count = _next_members(&cursor, members)
        while count and _wants_more(outcome):
            count = _chosen(&sources.all[last], members, count, False)
            if last > 1:
                count = _remember(request, outcome, &seen, members, count)
            _give(request, outcome, members, count)
            count = _next_members(&cursor, members)
    if last > 1:
        _close_seen(&seen)


cdef void _estimate_union(Request _request, Sources* sources, Outcome* outcome) noexcept nogil:
    """Counts with a HyperLogLog, which needs no memory for the members."""
    cdef unsigned char[REGISTERS] ranks
    cdef char[DIGITS_MAX] digits
    cdef Cursor cursor
    cdef Member member
    cdef int nth
    memset(ranks, 0, REGISTERS)
    for nth in range(sources.count):
        if sources.all[nth].size:
            open_cursor(&cursor, sources.all[nth].record)
            while next_member(&cursor, &member):
                spell(&member, digits)
                note_element(ranks, member.text, member.size)
    outcome.count = estimate_all(ranks)


cdef bint _asks_each(const Sources* sources) noexcept nogil:
    """Whether a difference asks each of the other sets, rather than collect their members."""
    cdef size_t first = sources.all[0].size, others = 0, there = 0
    cdef int nth
    for nth in range(1, sources.count):
        others += sources.all[nth].size
        there += sources.all[nth].record != NULL
    # Redis's own estimate: a member's lookups stop at the first set that has it, so they cost half.
    return first * (there + 1) // 2 <= first + others


cdef void _subtract(Request request, Sources* sources, Outcome* outcome) noexcept nogil:
    cdef Source* first = &sources.all[0]
    cdef Cursor cursor
    cdef Member[BATCH] members
    cdef Seen seen
    cdef bint asks_each
    cdef int nth, count
    if not first.size:
        return
    for nth in range(1, sources.count):
        if sources.all[nth].record == first.record:
            return
    _sort(sources, 1)
    asks_each = _asks_each(sources)
    if asks_each:
        for nth in range(1, sources.count):
            _expect_questions(sources, nth, first.size)
    else:
        _gather(request, outcome, &seen, sources)
        if outcome.stores and is_big(first.record):
            outcome.draft.big = new_set()  # Redis removes members from a copy, which stays a table
    open_cursor(&cursor, first.record)
    count = _next_members(&cursor, members)
    while count and _wants_more(outcome):
        if asks_each:
            for nth in range(sources.count - 1, 0, -1):  # the largest first
                count = _chosen(&sources.all[nth], members, count, False)
        else:
            count = _unseen(&seen, members, count)
        _give(request, outcome, members, count)
        count = _next_members(&cursor, members)
    if not asks_each:
        _close_seen(&seen)


cdef void _gather(Request request, Outcome* outcome, Seen* seen, const Sources* sources) noexcept nogil:
    """Collects the members of all sets but the first."""
    cdef Cursor cursor
    cdef Member[BATCH] members
    cdef int nth, count
    _open_seen(seen, &sources.all[1], sources.count - 1)
    for nth in range(1, sources.count):
        if sources.all[nth].size:
            open_cursor(&cursor, sources.all[nth].record)
            while not outcome.is_refused and (count := _next_members(&cursor, members)):
                _remember(request, outcome, seen, members, count)


cdef int _unseen(const Seen* seen, Member* members, int count) noexcept nogil:
    """Keeps the members that are not in `seen`; returns how many."""
    cdef char[DIGITS_MAX] digits
    cdef Member member
    cdef int nth, left = 0
    for nth in range(count):
        member = members[nth]
        spell(&member, digits)
        if not is_indexed(&seen.index, member.text, member.size):
            members[left] = members[nth]
            left += 1
    return left


# Commands


ctypedef void (*Operation)(Request request, Sources* sources, Outcome* outcome) noexcept nogil


cdef int _reply_outcome(Request request, Operation operation) noexcept nogil:
    cdef Sources sources
    cdef Outcome outcome
    cdef size_t position = request.out_bytes
    memset(&outcome, 0, sizeof(Outcome))
    outcome.replies = True
    request.prefetch_keys(1, 1)
    if _read_sources(request, &sources, 1, request.argc - 1):
        operation(request, &sources, &outcome)
        request.put_head(position, set_head(request), outcome.count)
    _close(&sources)
    return 0


cdef int _store_outcome(Request request, Operation operation, const char* event) noexcept nogil:
    cdef Sources sources
    cdef Outcome outcome
    cdef bint is_read
    memset(&outcome, 0, sizeof(Outcome))
    outcome.stores = True
    request.prefetch_keys(1, 1)
    is_read = _read_sources(request, &sources, 2, request.argc - 2)
    if is_read:
        operation(request, &sources, &outcome)
    _close(&sources)
    if is_read and not outcome.is_refused:
        return store_set(request, 1, &outcome.draft, event)
    if outcome.draft.big != NULL:
        free_refused(&outcome.draft.big.head)
    close_draft(&outcome.draft)
    return 0


cdef int sinter(Request request) noexcept nogil:
    return _reply_outcome(request, _intersect)


cdef int sunion(Request request) noexcept nogil:
    return _reply_outcome(request, _unite)


cdef int sdiff(Request request) noexcept nogil:
    return _reply_outcome(request, _subtract)


cdef int sinterstore(Request request) noexcept nogil:
    return _store_outcome(request, _intersect, b"sinterstore")


cdef int sunionstore(Request request) noexcept nogil:
    return _store_outcome(request, _unite, b"sunionstore")


cdef int sdiffstore(Request request) noexcept nogil:
    return _store_outcome(request, _subtract, b"sdiffstore")


cdef int _reply_count(Request request, Operation operation) noexcept nogil:
    cdef Sources sources
    cdef Outcome outcome
    cdef int64_t count
    if not parse_integer(request.argv[1], request.sizes[1], &count) or count < 1:
        return request.reply_error(b"ERR numkeys should be greater than 0")
    if count > request.argc - 2:
        return request.reply_error(b"ERR Number of keys can't be greater than number of args")
    memset(&outcome, 0, sizeof(Outcome))
    cdef int arg = 2 + <int> count
    while arg < request.argc:
        if operation in (_unite, _estimate_union) and request.arg_is(arg, b"approx"):
            operation = _estimate_union
            arg += 1
            continue
        if arg + 1 == request.argc or not request.arg_is(arg, b"limit"):
            return request.reply_syntax_error()
        if not parse_integer(request.argv[arg + 1], request.sizes[arg + 1], &outcome.limit) or outcome.limit < 0:
            return request.reply_error(b"ERR LIMIT can't be negative")
        arg += 2
    if _read_sources(request, &sources, 2, <int> count):
        operation(request, &sources, &outcome)
        if outcome.limit:
            outcome.count = min(outcome.count, outcome.limit)
        request.reply_integer(outcome.count)
    _close(&sources)
    return 0


cdef int sintercard(Request request) noexcept nogil:
    return _reply_count(request, _intersect)


cdef int sunioncard(Request request) noexcept nogil:
    return _reply_count(request, _unite)


cdef int sdiffcard(Request request) noexcept nogil:
    return _reply_count(request, _subtract)


# Command declarations: see node.registry.spec


OF_SETS = {"group": "set", "categories": ["set"]}
READS = {
    "flags": READONLY, "keys": [keys(1, RO | ACCESS)], "tips": ["nondeterministic_output_order"], **OF_SETS
}
STORES = {"flags": WRITE | DENYOOM, "keys": [key_at(1, OW | UPDATE), keys(2, RO | ACCESS)], **OF_SETS}
INTERSECTION = "O(N K), N: members of the smallest of K sets"
TOTAL = "O(N), N: members of all sets"

compiled(
    engine_handler(sinter), b"SINTER", "Returns the members that several sets have in common.",
    arity=-2, since="1.0.0", complexity=INTERSECTION, **READS,
)
compiled(
    engine_handler(sunion), b"SUNION", "Returns the union of several sets.",
    arity=-2, since="1.0.0", complexity=TOTAL, **READS,
)
compiled(
    engine_handler(sdiff), b"SDIFF", "Returns the members of the first set that are in none of the other sets.",
    arity=-2, since="1.0.0", complexity=TOTAL, **READS,
)
compiled(
    engine_handler(sinterstore), b"SINTERSTORE", "Stores the members that several sets have in common; returns their number.",
    arity=-3, since="1.0.0", complexity=INTERSECTION, **STORES,
)
compiled(
    engine_handler(sunionstore), b"SUNIONSTORE", "Stores the union of several sets; returns its size.",
    arity=-3, since="1.0.0", complexity=TOTAL, **STORES,
)
compiled(
    engine_handler(sdiffstore), b"SDIFFSTORE",
    "Stores the members of the first set that are in none of the other sets; returns their number.",
    arity=-3, since="1.0.0", complexity=TOTAL, **STORES,
)
compiled(
    engine_handler(sintercard), b"SINTERCARD", "Counts the members that several sets have in common, up to an optional limit.",
    arity=-3, since="7.0.0", flags=READONLY, keys=[counted_keys(1, RO | ACCESS)], complexity=INTERSECTION, **OF_SETS,
)
compiled(
    engine_handler(sunioncard), b"SUNIONCARD", "Counts or estimates the members of a union of sets, up to an optional limit.",
    arity=-3, since="8.10.0", flags=READONLY, keys=[counted_keys(1, RO | ACCESS)], complexity=TOTAL, **OF_SETS,
)
compiled(
    engine_handler(sdiffcard), b"SDIFFCARD", "Counts the members of the first set that are in no other, up to an optional limit.",
    arity=-3, since="8.10.0", flags=READONLY, keys=[counted_keys(1, RO | ACCESS)], complexity=TOTAL, **OF_SETS,
)
