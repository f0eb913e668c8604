# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Sorted sets: members with scores, ordered by (score, member).

A small set is inline in its record:

    count       4 bytes
    members     back to back (items.pxd), in order
    scores      in the same order, each as wide as the widest needs: integers of 2 or 4 bytes, or doubles
    width       1 byte

A big set has a table from member to score, and a ranking for everything that depends on order. As in Redis,
it never becomes small again. Redis's limits apply, and OBJECT ENCODING reports listpack and skiplist.

Ranges are spans of ranks. Scores are never NaN. -0 equals 0; a big set keeps the sign, a small one stores 0.

Source: the pages of the sorted set commands; t_zset.c of Redis 7.2 for when encodings change.
"""

from libc.math cimport INFINITY, nextafter
from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.string cimport memcmp, memcpy, memmove

from node.engine.core.buffer cimport append, reserve
from node.engine.core.items cimport find_item, item_bytes, read_item, skip_item, write_item
from node.engine.core.memory cimport Progress, allocate, free
from node.engine.core.records cimport (
    DOUBLE, VALUE, changed_record, double_of, free_record, key_bytes, key_of, new_record, stretched_record,
    value_bytes, value_of,
)
from node.engine.core.shadows cimport (
    Shadow, expect_parts, kept_copy, register_shadow, shadow_of, share_buckets, share_part, unshare_record, unshared_part,
)
from node.engine.core.table cimport (
    close_some, find, following, hash_of, insert, next_entry_to_move, open_table, put_back, record_at, records_bytes, replace,
    table_bytes, take,
)
from node.engine.core.values cimport register_type, release
from node.engine.core.ranking cimport (
    Chunk, Entry, add_entry, close_chunks, defragment_ranked, defragment_ranking, entry_of, fill, locate, rank_of, ranking_bytes,
    sort_entries, take_entries, take_entry,
)


cdef inline int _compare(const char* one, size_t size, const char* other, size_t other_size) noexcept nogil:
    cdef int order = memcmp(one, other, min(size, other_size))
    return order or (size > other_size) - (size < other_size)


# Reading


cdef void open_cursor(Cursor* cursor, const char* record, Py_ssize_t start, Py_ssize_t stop) noexcept nogil:
    """Opens a cursor over the ranks from `start` to before `stop`, all of which must exist."""
    cdef Py_ssize_t _
    cursor.left = max(stop - start, 0)
    cursor.ranking = NULL
    if not cursor.left:
        return
    if is_big(record):
        cursor.ranking = &big_zset(record).ranking
        locate(cursor.ranking, start, &cursor.position)
        return
    cursor.item = first_item(record)
    for _ in range(start):
        cursor.item = skip_item(cursor.item)
    cursor.width = score_width(record)
    cursor.scores = scores_of(record) + cursor.width * start


cdef bint find_score(const char* record, const char* text, size_t size, double* score) noexcept nogil:
    """Looks up a member's score; False if the member does not exist."""
    cdef uint64_t* entry
    cdef size_t rank
    cdef const char* scores
    if is_big(record):
        entry = find(&big_zset(record).table, text, size, hash_of(text, size))
        if entry == NULL:
            return False
        score[0] = double_of(record_at(entry))
        return True
    scores = scores_of(record)
    if find_item(first_item(record), scores, text, size, &rank) == NULL:
        return False
    score[0] = score_in(scores, score_width(record), rank)
    return True


cdef Py_ssize_t find_rank(const char* record, const char* text, size_t size, double* score) noexcept nogil:
    """Returns a member's rank and sets `score`; -1 if the member does not exist."""
    cdef size_t rank
    if is_big(record):
        if not find_score(record, text, size, score):
            return -1
        return rank_of(&big_zset(record).ranking, score[0], text, size)
    if find_item(first_item(record), scores_of(record), text, size, &rank) == NULL:
        return -1
    score[0] = score_in(scores_of(record), score_width(record), rank)
    return rank


cdef void random_member(const char* record, Member* member, size_t rank) noexcept nogil:
    """Reads the member at `rank`, which must exist. Despite the name, the caller chooses the rank."""
    cdef Cursor cursor
    open_cursor(&cursor, record, rank, rank + 1)
    next_member(&cursor, member)


# Spans


cdef Span rank_span(const char* record, int64_t first, int64_t last, bint reverse) noexcept nogil:
    """The span from index `first` to index `last`, both included. Negative indices count from the end.

    With `reverse`, indices count from the member with the highest score.
    """
    cdef int64_t size = zset_length(record)
    cdef int64_t start = max(first + size, 0) if first < 0 else first
    cdef int64_t stop = (last + size if last < 0 else min(last, size - 1)) + 1
    cdef Span found
    found.start = found.stop = 0
    if start < stop:
        found.start, found.stop = (size - stop, size - start) if reverse else (start, stop)
    return found


cdef Span score_span(const char* record, const ScoreRange* scores) noexcept nogil:
    """The members with scores in a range."""
    cdef Span found
    found.start = _first_from(record, scores.low, scores.low_open)
    found.stop = max(found.start, _first_from(record, scores.high, not scores.high_open))
    return found


cdef Py_ssize_t _first_from(const char* record, double score, bint above) noexcept nogil:
    """The rank of the first member whose score is at least `score`; with `above`, greater than `score`."""
    cdef Py_ssize_t low = 0, high, middle
    cdef const char* scores
    cdef double found
    cdef int width
    if is_big(record):
        if above and score == INFINITY:
            return zset_length(record)
        return rank_of(&big_zset(record).ranking, nextafter(score, INFINITY) if above else score, b"", 0)
    high, scores, width = small_count(record), scores_of(record), score_width(record)
    while low < high:
        middle = (low + high) >> 1
        found = score_in(scores, width, middle)
        if found < score or (above and found == score):
            low = middle + 1
        else:
            high = middle
    return low


cdef Span lex_span(const char* record, const LexRange* members) noexcept nogil:
    """The members in a lexicographical range. As in Redis, this only makes sense if all scores are equal."""
    cdef Span found
    found.start = found.stop = 0
    if members.is_empty:
        return found
    if members.low != NULL:
        found.start = _first_member_from(record, members.low, members.low_size, members.low_open)
    found.stop = zset_length(record)
    if members.high != NULL:
        found.stop = _first_member_from(record, members.high, members.high_size, not members.high_open)
    found.stop = max(found.start, found.stop)
    return found


cdef Py_ssize_t _first_member_from(const char* record, const char* text, size_t size, bint above) noexcept nogil:
    cdef Py_ssize_t low = 0, high = zset_length(record), middle
    cdef Member member
    cdef int order
    if is_big(record):
        if not high:
            return 0
        random_member(record, &member, 0)
        low = rank_of(&big_zset(record).ranking, member.score, text, size)
        if above and low < high:
            random_member(record, &member, low)
            low += _compare(member.text, member.size, text, size) == 0
        return low
    while low < high:
        middle = (low + high) >> 1
        random_member(record, &member, middle)
        order = _compare(member.text, member.size, text, size)
        if order < 0 or (above and order == 0):
            low = middle + 1
        else:
            high = middle
    return low


# Small sets: changes


cdef void _widen(Key* key, int width) noexcept nogil:
    """Widens all scores to `width` bytes."""
    cdef const char* old = key.record
    cdef size_t text_bytes = scores_of(old) - value_of(old), count = small_count(old), rank
    cdef char* wider = changed_record(old, SMALL_ZSET, NULL, text_bytes + width * count + WIDTH_BYTES)
    cdef char* scores = value_of(wider) + text_bytes
    memcpy(value_of(wider), value_of(old), text_bytes)
    for rank in range(count):
        put_score(scores + width * rank, width, score_in(scores_of(old), score_width(old), rank))
    scores[width * count] = <char> width
    replace(key.entry, wider)
    key.record = wider


cdef void _insert_small(Key* key, const char* text, size_t size, double score) noexcept nogil:
    """Inserts a new member."""
    cdef size_t count, rank = 0, high, middle, position, score_position, whole, capacity = item_bytes(size)
    cdef const char* item
    cdef const char* found
    cdef size_t found_size
    cdef const char* scores
    cdef char* start
    cdef int width
    cdef uint32_t count_then
    score += 0.0  # -0 becomes 0
    if width_for(score) > score_width(key.record):
        _widen(key, width_for(score))
    width, count, scores = score_width(key.record), small_count(key.record), scores_of(key.record)
    high = count
    while rank < high:  # find the first member with at least this score
        middle = (rank + high) >> 1
        if score_in(scores, width, middle) < score:
            rank = middle + 1
        else:
            high = middle
    if rank == count:
        item = scores
    else:
        item = first_item(key.record)
        for _ in range(rank):
            item = skip_item(item)
    while rank < count and score_in(scores, width, rank) == score:
        read_item(item, &found, &found_size)
        if _compare(found, found_size, text, size) > 0:
            break
        item = skip_item(item)
        rank += 1
    start = value_of(key.record)
    position, score_position, whole = item - start, scores + width * rank - start, value_bytes(key.record)
    key.record = stretched_record(key.record, whole, 0, capacity + width)
    put_back(key.entry, key.record)
    start = value_of(key.record)
    memmove(start + score_position + capacity + width, start + score_position, whole - score_position)
    put_score(start + score_position + capacity, width, score)
    memmove(start + position + capacity, start + position, score_position - position)
    write_item(start + position, text, size)
    count_then = <uint32_t> count + 1
    memcpy(start, &count_then, COUNT_BYTES)


cdef void _remove_small(Key* key, size_t start, size_t stop) noexcept nogil:
    """Removes the members with ranks from `start` to before `stop`."""
    cdef char* value = value_of(key.record)
    cdef char* scores = scores_of(key.record)
    cdef size_t width = score_width(key.record), whole = value_bytes(key.record), _, gone
    cdef const char* item = first_item(key.record)
    cdef const char* behind
    cdef char* score = scores + width * start
    cdef uint32_t count = small_count(key.record) - <uint32_t> (stop - start)
    for _ in range(start):
        item = skip_item(item)
    behind = item
    for _ in range(stop - start):
        behind = skip_item(behind)
    gone = behind - item
    memcpy(value, &count, COUNT_BYTES)
    memmove(value + (item - value), behind, score - behind)
    memmove(score - gone, score + width * (stop - start), value + whole - score - width * (stop - start))
    gone += width * (stop - start)
    key.record = stretched_record(key.record, whole - gone, gone, 0)
    put_back(key.entry, key.record)


# Big sets with a shadow (shadows.pyx)


cdef void _fill_shadow(Shadow* shadow) noexcept nogil:
    cdef BigZset* old = <BigZset*> shadow.old
    cdef Py_ssize_t at
    share_buckets(shadow, &old.table)
    old.ranking.chunks = <Chunk*> kept_copy(shadow, old.ranking.chunks, old.ranking.size * sizeof(Chunk))
    expect_parts(shadow, old.ranking.size)
    for at in range(old.ranking.size):
        share_part(shadow, old.ranking.chunks[at].memory)


cdef void _unshare_chunks(Shadow* shadow, Ranking* ranking, Py_ssize_t first, Py_ssize_t last) noexcept nogil:
    cdef Py_ssize_t at
    cdef size_t size
    for at in range(max(first, 0), min(last + 1, ranking.size)):
        size = ranking.chunks[at].capacity * sizeof(Entry)
        ranking.chunks[at].memory = <Entry*> unshared_part(shadow, ranking.chunks[at].memory, size, size)


cdef char* _unshare_member(Shadow* shadow, BigZset* zset, char* record) noexcept nogil:
    """Call before a record enters or leaves the ranking. Returns the record to use instead."""
    cdef Position position
    cdef Py_ssize_t rank = rank_of(&zset.ranking, double_of(record), key_of(record), key_bytes(record))
    if zset.ranking.count:
        locate(&zset.ranking, min(rank, zset.ranking.count - 1), &position)
        _unshare_chunks(shadow, &zset.ranking, position.chunk, position.chunk + 1)  # `take_entry` may join them
    cdef char* copy = unshare_record(shadow, &zset.table, key_of(record), key_bytes(record), True)
    if copy == NULL:
        return record
    entry_of(&zset.ranking, copy, double_of(copy)).record = copy
    return copy


cdef inline char* _unshared(BigZset* zset, char* record) noexcept nogil:
    cdef Shadow* shadow = shadow_of(&zset.head)
    return record if shadow == NULL else _unshare_member(shadow, zset, record)


# Any set: changes


cdef int set_score(Key* key, const Limits* limits, const char* text, size_t size, double score) noexcept nogil:
    """Sets a member's score; returns ADDED, CHANGED or SAME. Makes the set big if it exceeds the limits."""
    cdef size_t rank
    if is_big(key.record):
        return _set_big(big_zset(key.record), text, size, score)
    if find_item(first_item(key.record), scores_of(key.record), text, size, &rank) != NULL:
        if score_in(scores_of(key.record), score_width(key.record), rank) == score:
            return SAME
        _remove_small(key, rank, rank + 1)
        _insert_small(key, text, size, score)
        return CHANGED
    if small_count(key.record) < limits.zset_entries and <int64_t> size <= limits.zset_value:
        _insert_small(key, text, size, score)
        return ADDED
    make_big(key)
    return _set_big(big_zset(key.record), text, size, score)


cdef int _set_big(BigZset* zset, const char* text, size_t size, double score) noexcept nogil:
    cdef uint64_t hashed = hash_of(text, size)
    cdef uint64_t* entry = find(&zset.table, text, size, hashed)
    cdef char* record
    if entry == NULL:
        record = _unshared(zset, new_record(text, size, DOUBLE, <const char*> &score, 8, 0, NULL))
        insert(&zset.table, record, hashed)
        add_entry(&zset.ranking, record, score)
        return ADDED
    record = record_at(entry)
    if double_of(record) == score:
        return SAME
    record = _unshared(zset, record)
    take_entry(&zset.ranking, record, double_of(record))
    memcpy(value_of(record), &score, 8)
    add_entry(&zset.ranking, _unshared(zset, record), score)
    return CHANGED


cdef bint remove_member(Key* key, const char* text, size_t size) noexcept nogil:
    """Removes a member; False if it does not exist."""
    cdef size_t rank
    cdef uint64_t hashed
    cdef uint64_t* entry
    cdef BigZset* zset
    if not is_big(key.record):
        if find_item(first_item(key.record), scores_of(key.record), text, size, &rank) == NULL:
            return False
        _remove_small(key, rank, rank + 1)
        return True
    zset, hashed = big_zset(key.record), hash_of(text, size)
    entry = find(&zset.table, text, size, hashed)
    if entry == NULL:
        return False
    cdef char* record = _unshared(zset, record_at(entry))
    take_entry(&zset.ranking, record, double_of(record))
    free_record(take(&zset.table, text, size, hashed))
    return True


cdef void remove_span(Key* key, Span span) noexcept nogil:
    """Removes the members of a span, which may be empty."""
    cdef BigZset* zset
    cdef Position position
    cdef Py_ssize_t _
    cdef const char* record
    if span.start == span.stop:
        return
    if not is_big(key.record):
        _remove_small(key, span.start, span.stop)
        return
    zset = big_zset(key.record)
    locate(&zset.ranking, span.start, &position)
    cdef Shadow* shadow = shadow_of(&zset.head)
    cdef Py_ssize_t first_chunk = position.chunk
    for _ in range(span.stop - span.start):
        record = entry_in(&zset.ranking, &position).record
        move_on(&zset.ranking, &position)
        if shadow != NULL:
            unshare_record(shadow, &zset.table, key_of(record), key_bytes(record), True)
        free_record(take(&zset.table, key_of(record), key_bytes(record), hash_of(key_of(record), key_bytes(record))))
    if shadow != NULL:
        _unshare_chunks(shadow, &zset.ranking, first_chunk - 2, position.chunk + 1)  # `take_entries` may join them
    take_entries(&zset.ranking, span.start, span.stop)


cdef void make_big(Key* key) noexcept nogil:
    """Converts a small set to a big one."""
    cdef BigZset* zset = new_zset()
    cdef Cursor cursor
    cdef Member member
    open_cursor(&cursor, key.record, 0, small_count(key.record))
    while next_member(&cursor, &member):
        _set_big(zset, member.text, member.size, member.score)
    replace(key.entry, changed_record(key.record, VALUE, <const char*> &zset, 8))
    key.record = record_at(key.entry)


# EngineHandler sets


cdef BigZset* new_zset() noexcept nogil:
    """An empty big set with one owner."""
    cdef BigZset* zset = <BigZset*> allocate(sizeof(BigZset))
    zset.head.type, zset.head.owners = &zset_type, 1
    open_table(&zset.table)
    zset.ranking.chunks = NULL
    zset.ranking.size = zset.ranking.capacity = zset.ranking.count = 0
    return zset


cdef void order_all(BigZset* zset) noexcept nogil:
    """Builds the ranking for members that were inserted only into the table."""
    cdef Entry* entries = <Entry*> allocate(max(zset.table.count, 1) * sizeof(Entry))
    cdef size_t bucket = 0, position = 0
    cdef Py_ssize_t count = 0
    cdef char* record = following(&zset.table, &bucket, &position)
    while record != NULL:
        entries[count].score, entries[count].record = double_of(record), record
        count += 1
        record = following(&zset.table, &bucket, &position)
    sort_entries(entries, count)
    fill(&zset.ranking, entries, count)
    free(entries)


cdef int finish_zset(BigZset* zset, const Limits* limits, Buffer* to) noexcept nogil:
    """Appends a new set's most compact record value to `to` and returns its kind. Takes over `zset`."""
    if not _is_small_enough(&zset.table, limits):
        append(to, &zset, sizeof(zset))
        return VALUE
    reserve(to, _pack(zset, NULL))
    to.size += _pack(zset, to.start + to.size)
    release(&zset.head)
    return SMALL_ZSET


cdef bint _is_small_enough(const Table* table, const Limits* limits) noexcept nogil:
    """Whether the members of this table fit the limits of a small set."""
    cdef size_t bucket = 0, position = 0
    cdef const char* record
    if table.count > limits.zset_entries:
        return False
    while True:
        record = following(table, &bucket, &position)
        if record == NULL:
            return True
        if <int64_t> key_bytes(record) > limits.zset_value:
            return False


cdef size_t write_small(char* to, const Member* members, size_t count) noexcept nogil:
    """Encodes sorted members as a small set and returns its size. If `to` is NULL, only computes the size."""
    cdef size_t total = COUNT_BYTES + WIDTH_BYTES, rank
    cdef uint32_t short_count = <uint32_t> count
    cdef int width = 2
    cdef char* scores
    for rank in range(count):
        total += item_bytes(members[rank].size)
        width = max(width, width_for(members[rank].score))
    total += count * width
    if to == NULL:
        return total
    scores = to + total - WIDTH_BYTES - count * width
    to[total - WIDTH_BYTES] = <char> width
    memcpy(to, &short_count, COUNT_BYTES)
    to += COUNT_BYTES
    for rank in range(count):
        to = write_item(to, members[rank].text, members[rank].size)
        put_score(scores + width * rank, width, members[rank].score + 0.0)  # -0 becomes 0
    return total


cdef size_t _pack(const BigZset* zset, char* to) noexcept nogil:
    """`write_small` for the members of a big set."""
    cdef size_t count = zset.ranking.count, rank, size
    cdef Member* members = <Member*> allocate(max(count, <size_t> 1) * sizeof(Member))
    cdef Position position
    position.chunk = position.at = 0
    for rank in range(count):
        entry = entry_in(&zset.ranking, &position)
        members[rank].text, members[rank].size = key_of(entry.record), key_bytes(entry.record)
        members[rank].score = entry.score
        move_on(&zset.ranking, &position)
    size = write_small(to, members, count)
    free(members)
    return size


# The type


cdef const char* _encoding(const char* record) noexcept nogil:
    return b"skiplist" if is_big(record) else b"listpack"


cdef size_t _length(const char* record) noexcept nogil:
    return zset_length(record)


cdef size_t _bytes(const Value* value, size_t samples) noexcept nogil:
    cdef const BigZset* zset = <const BigZset*> value
    return sizeof(BigZset) + table_bytes(&zset.table) + records_bytes(&zset.table, samples) + ranking_bytes(&zset.ranking)


cdef Value* _copy(const Value* value) noexcept nogil:
    cdef const BigZset* zset = <const BigZset*> value
    cdef BigZset* other = new_zset()
    cdef Entry* entries = <Entry*> allocate(max(zset.ranking.count, 1) * sizeof(Entry))
    cdef const char* record
    cdef Position position
    cdef Py_ssize_t rank
    position.chunk = position.at = 0
    for rank in range(zset.ranking.count):
        record = entry_in(&zset.ranking, &position).record
        entries[rank].score = double_of(record)
        entries[rank].record = changed_record(record, DOUBLE, value_of(record), 8)
        insert(&other.table, entries[rank].record, hash_of(key_of(record), key_bytes(record)))
        move_on(&zset.ranking, &position)
    fill(&other.ranking, entries, zset.ranking.count)
    free(entries)
    return &other.head


cdef bint _free(void* value, size_t* at) noexcept nogil:
    cdef BigZset* zset = <BigZset*> value
    if close_chunks(&zset.ranking) or close_some(&zset.table, at):
        return True
    free(zset)
    return False


cdef bint _defragment(Value* value, Progress* progress) noexcept nogil:
    cdef BigZset* zset = <BigZset*> value
    cdef uint64_t* entry = next_entry_to_move(&zset.table, progress)
    if entry == NULL:
        return defragment_ranking(&zset.ranking, progress)
    defragment_ranked(&zset.ranking, entry, double_of(record_at(entry)))
    return True


zset_type.name = b"zset"
zset_type.encoding = _encoding
zset_type.length = _length
zset_type.bytes = _bytes
zset_type.copy = _copy
zset_type.free = _free
zset_type.defragment = _defragment
register_type(&zset_type, SMALL_ZSET)
register_shadow(&zset_type, sizeof(BigZset), _fill_shadow, NULL)
