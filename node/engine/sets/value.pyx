# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Sets of distinct strings.

A small set is stored in its record: as ascending integers, all as wide as the widest, or as

    count       4 bytes
    members     in insertion order (items.pxd)

A big set is a table. A set of integers converts to strings when it gets a non-integer member, and to a table
when it gets too many members. As in Redis, a table stays one unless SPOP rebuilds the set from a few
remaining members. The limits are Redis's too: OBJECT ENCODING reports intset, listpack or hashtable.

Source: the pages of the set commands; t_set.c of Redis 7.2 for when encodings change.
"""

from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.stdlib cimport qsort
from libc.string cimport memcpy, memset

from node.engine.core.buffer cimport clear, close, reserve
from node.engine.core.items cimport find_item, item_bytes, read_item, skip_item, write_item
from node.engine.core.memory cimport Progress, allocate, free
from node.engine.core.numbers cimport parse_integer
from node.engine.core.random cimport below
from node.engine.core.records cimport (
    TRUE, VALUE, changed_record, free_record, key_bytes, key_of, new_record, stretched_record, value_bytes,
    value_of,
)
from node.engine.core.shadows cimport Shadow, register_shadow, shadow_of, share_buckets, unshare_record
from node.engine.core.table cimport (
    bucket_of, close_some, defragment_table, find, following, hash_of, home_index, insert, open_table, prefetch,
    prefetch_entry, put_back, random_record, record_at, records_bytes, replace, table_bytes, take,
)
from node.engine.core.values cimport register_type

cdef enum:
    INTS_MAX = 1 << 30


# Reading


cdef void open_cursor(Cursor* cursor, const char* record) noexcept nogil:
    """Puts a cursor before the first member."""
    cursor.left = set_length(record)
    cursor.bucket = cursor.position = 0
    cursor.table, cursor.width = NULL, 0
    if is_big(record):
        cursor.table = &big_set(record).table
    elif has_ints(record):
        cursor.item, cursor.width = value_of(record), width_of(record)
    else:
        cursor.item = first_item(record)


cdef void prefetch_members(const char* record, Member* members, int count) noexcept nogil:
    """Prefetches, for all these members together, the memory that `has_member` and the like will touch."""
    cdef const Table* table
    cdef Member spelled
    cdef char[DIGITS_MAX] digits
    cdef int nth
    if not is_big(record):
        return
    table = &big_set(record).table
    for nth in range(count):
        if not members[nth].hashed:
            spelled = members[nth]
            spell(&spelled, digits)
            members[nth].hashed = hash_of(spelled.text, spelled.size)
        bucket = bucket_of(table, members[nth].hashed)
        prefetch(&bucket.entries[home_index(members[nth].hashed, bucket.capacity)])
    for nth in range(count):
        prefetch_entry(table, members[nth].hashed)


cdef inline uint64_t _hash(const Member* member) noexcept nogil:
    return member.hashed if member.hashed else hash_of(member.text, member.size)


cdef bint _find_int(const char* record, int64_t number, size_t* position) noexcept nogil:
    """Whether a number is present. Sets `position` to its index, or to where it would be inserted."""
    cdef size_t low = 0, high = set_length(record), middle, count = high
    cdef const char* numbers = value_of(record)
    cdef int width = width_of(record)
    while low < high:
        middle = (low + high) >> 1
        if integer_in(numbers, width, middle) < number:
            low = middle + 1
        else:
            high = middle
    position[0] = low
    return low < count and integer_in(numbers, width, low) == number


cdef bint has_member(const char* record, const Member* member) noexcept nogil:
    cdef size_t position
    cdef char[DIGITS_MAX] digits
    cdef Member spelled = member[0]
    if has_ints(record):
        return (member.text == NULL or parse_integer(member.text, member.size, &spelled.number)) and _find_int(
            record, spelled.number, &position
        )
    spell(&spelled, digits)
    if is_big(record):
        return find(&big_set(record).table, spelled.text, spelled.size, _hash(&spelled)) != NULL
    return find_item(first_item(record), items_end(record), spelled.text, spelled.size, &position) != NULL


cdef void random_member(const char* record, Member* member, uint64_t* random) noexcept nogil:
    """Picks a uniformly random member. The set must not be empty."""
    cdef const char* item
    cdef size_t rank
    member.hashed = 0
    if is_big(record):
        item = random_record(&big_set(record).table, random)
        member.text, member.size = key_of(item), key_bytes(item)
        return
    rank = below(random, set_length(record))
    if has_ints(record):
        member.text, member.number = NULL, integer_in(value_of(record), width_of(record), rank)
        return
    item = first_item(record)
    while rank:
        item = skip_item(item)
        rank -= 1
    read_item(item, &member.text, &member.size)


# Changes


cdef void become(Key* key, int kind, const void* value, size_t size) noexcept nogil:
    """Replaces the record's value with another encoding of the set."""
    replace(key.entry, changed_record(key.record, kind, <const char*> value, size))
    key.record = record_at(key.entry)


cdef void _stretch(Key* key, size_t position, size_t gone, size_t more) noexcept nogil:
    key.record = stretched_record(key.record, position, gone, more)
    put_back(key.entry, key.record)


cdef void _add_count(Key* key, int more) noexcept nogil:
    cdef uint32_t count = small_count(key.record) + <uint32_t> more
    memcpy(value_of(key.record), &count, COUNT_BYTES)


cdef inline void _unshare(BigSet* set, const char* text, size_t size) noexcept nogil:
    """Call before a member is added or removed: see shadows.pyx."""
    cdef Shadow* shadow = shadow_of(&set.head)
    if shadow != NULL:
        unshare_record(shadow, &set.table, text, size, False)


cdef bint _add_big(BigSet* set, const char* text, size_t size, uint64_t hashed) noexcept nogil:
    if find(&set.table, text, size, hashed) != NULL:
        return False
    _unshare(set, text, size)
    insert(&set.table, new_record(text, size, TRUE, NULL, 0, 0, NULL), hashed)
    return True


cdef void _make_big(Key* key) noexcept nogil:
    """Converts a small set to a big one."""
    cdef BigSet* set = new_set()
    cdef Cursor cursor
    cdef Member member
    cdef char[DIGITS_MAX] digits
    open_cursor(&cursor, key.record)
    while next_member(&cursor, &member):
        spell(&member, digits)
        _add_big(set, member.text, member.size, hash_of(member.text, member.size))
    become(key, VALUE, &set, 8)


cdef void _make_strings(Key* key, const Limits* limits, size_t size) noexcept nogil:
    """Converts a set of integers to strings, before a member of `size` bytes is added."""
    cdef Draft draft
    cdef Cursor cursor
    cdef Member member
    cdef const void* value
    cdef size_t value_size
    cdef int kind
    if <int64_t> set_length(key.record) >= limits.set_entries or <int64_t> size > limits.set_value:
        _make_big(key)
        return
    memset(&draft, 0, sizeof(Draft))
    draft.has_args = True
    open_cursor(&cursor, key.record)
    while next_member(&cursor, &member):
        draft_member(&draft, limits, &member)
    kind = finish_draft(&draft, limits, &value, &value_size)
    become(key, kind, value, value_size)
    close_draft(&draft)


cdef bint _add_int(Key* key, const Limits* limits, int64_t number) noexcept nogil:
    cdef size_t position, count = set_length(key.record), at
    cdef int width = width_of(key.record), needed = width_for(number)
    cdef const char* old = key.record
    cdef char* wider
    cdef int64_t each
    if _find_int(key.record, number, &position):
        return False
    if needed > width:
        wider = changed_record(old, ints_kind(needed), NULL, needed * count)
        for at in range(count):
            each = integer_in(value_of(old), width, at)
            memcpy(value_of(wider) + needed * at, &each, needed)  # little-endian
        replace(key.entry, wider)
        key.record = wider
        width = needed
    _stretch(key, position * width, 0, width)
    memcpy(value_of(key.record) + position * width, &number, width)
    if <int64_t> count >= min(limits.set_ints, <int64_t> INTS_MAX):
        _make_big(key)
    return True


cdef bint add_member(Key* key, const Limits* limits, const Member* member) noexcept nogil:
    """Adds a member, which must have a text; False if present. Converts a set that exceeds the limits."""
    cdef int64_t number
    cdef size_t position
    if has_ints(key.record):
        if parse_integer(member.text, member.size, &number):
            return _add_int(key, limits, number)
        _make_strings(key, limits, member.size)
    if not is_big(key.record):
        if find_item(first_item(key.record), items_end(key.record), member.text, member.size, &position) != NULL:
            return False
        if small_count(key.record) < limits.set_entries and <int64_t> member.size <= limits.set_value:
            position = value_bytes(key.record)
            _stretch(key, position, 0, item_bytes(member.size))
            write_item(value_of(key.record) + position, member.text, member.size)
            _add_count(key, 1)
            return True
        _make_big(key)
    return _add_big(big_set(key.record), member.text, member.size, _hash(member))


cdef bint remove_member(Key* key, const Member* member) noexcept nogil:
    """Removes a member; False if it is missing."""
    cdef char[DIGITS_MAX] digits
    cdef Member spelled = member[0]
    cdef const char* item
    cdef char* record
    cdef size_t position
    cdef int width
    if has_ints(key.record):
        if member.text != NULL and not parse_integer(member.text, member.size, &spelled.number):
            return False
        if not _find_int(key.record, spelled.number, &position):
            return False
        width = width_of(key.record)
        _stretch(key, position * width, width, 0)
        return True
    spell(&spelled, digits)
    if is_big(key.record):
        _unshare(big_set(key.record), spelled.text, spelled.size)
        record = take(&big_set(key.record).table, spelled.text, spelled.size, _hash(&spelled))
        if record == NULL:
            return False
        free_record(record)
        return True
    item = find_item(first_item(key.record), items_end(key.record), spelled.text, spelled.size, &position)
    if item == NULL:
        return False
    _add_count(key, -1)
    _stretch(key, item - value_of(key.record), item_bytes(spelled.size), 0)
    return True


cdef void expect_members(Key* key, const Limits* limits, int64_t count) noexcept nogil:
    """Call before adding `count` members, as SADD does. A count above the limit makes the set big at once."""
    if not is_big(key.record) and count > (limits.set_ints if has_ints(key.record) else limits.set_entries):
        _make_big(key)


# EngineHandler sets


cdef BigSet* new_set() noexcept nogil:
    """An empty big set with one owner."""
    cdef BigSet* set = <BigSet*> allocate(sizeof(BigSet))
    set.head.type, set.head.owners = &set_type, 1
    open_table(&set.table)
    return set


cdef void draft_member(Draft* draft, const Limits* limits, const Member* member) noexcept nogil:
    """Adds a member that is not yet present."""
    cdef Member spelled = member[0]
    cdef char[DIGITS_MAX] digits
    cdef int64_t number
    spell(&spelled, digits)
    draft.count += 1
    if draft.big != NULL:
        insert(&draft.big.table, new_record(spelled.text, spelled.size, TRUE, NULL, 0, 0, NULL), _hash(&spelled))
        return
    if not draft.items.size:
        reserve(&draft.items, COUNT_BYTES)
        draft.items.size = COUNT_BYTES
    write_item(reserve(&draft.items, item_bytes(spelled.size)), spelled.text, spelled.size)
    draft.items.size += item_bytes(spelled.size)
    draft.longest = max(draft.longest, <int64_t> spelled.size)
    if not draft.has_args and member.text != NULL:
        draft.has_args = not parse_integer(spelled.text, spelled.size, &number)
    if draft.count > limits.set_entries or draft.longest > limits.set_value:
        if draft.has_args or draft.count > min(limits.set_ints, <int64_t> INTS_MAX):
            _enlarge(draft)


cdef void _enlarge(Draft* draft) noexcept nogil:
    cdef const char* item = draft.items.start + COUNT_BYTES
    cdef const char* end = draft.items.start + draft.items.size
    cdef const char* text
    cdef size_t size
    draft.big = new_set()
    while item < end:
        item = read_item(item, &text, &size)
        insert(&draft.big.table, new_record(text, size, TRUE, NULL, 0, 0, NULL), hash_of(text, size))
    clear(&draft.items)


cdef int finish_draft(Draft* draft, const Limits* limits, const void** value, size_t* size) noexcept nogil:
    """Produces the most compact record value and returns its kind. The value is valid until `close_draft`."""
    cdef uint32_t count = <uint32_t> draft.count
    if draft.big != NULL:
        value[0], size[0] = &draft.big, 8
        return VALUE
    if not draft.has_args and draft.count <= min(limits.set_ints, <int64_t> INTS_MAX):
        return _finish_ints(draft, value, size)
    if not draft.items.size:
        reserve(&draft.items, COUNT_BYTES)
        draft.items.size = COUNT_BYTES
    memcpy(draft.items.start, &count, COUNT_BYTES)
    value[0], size[0] = draft.items.start, draft.items.size
    return PACKED_SET


cdef int _finish_ints(Draft* draft, const void** value, size_t* size) noexcept nogil:
    cdef size_t count = draft.count, at, items_size = draft.items.size
    cdef const char* item
    cdef const char* text
    cdef size_t text_size
    cdef int64_t* numbers
    cdef char* out
    cdef int width = 2
    cdef bint is_ascending = True
    reserve(&draft.items, count * 16 + 16)
    out = draft.items.start + items_size
    numbers = <int64_t*> (<size_t> (out + count * 8 + 7) & ~<size_t> 7)
    item = draft.items.start + COUNT_BYTES
    for at in range(count):
        item = read_item(item, &text, &text_size)
        parse_integer(text, text_size, &numbers[at])
        width = max(width, width_for(numbers[at]))
        is_ascending = is_ascending and (not at or numbers[at - 1] < numbers[at])
    if not is_ascending:
        qsort(numbers, count, sizeof(int64_t), _compare_ints)
    for at in range(count):
        memcpy(out + width * at, &numbers[at], width)
    value[0], size[0] = out, width * count
    return ints_kind(width)


cdef int _compare_ints(const void* one, const void* other) noexcept nogil:
    cdef int64_t first = (<const int64_t*> one)[0], second = (<const int64_t*> other)[0]
    return (first > second) - (first < second)


cdef void close_draft(Draft* draft) noexcept nogil:
    """Frees the draft's buffer. A big set is left to its owner."""
    close(&draft.items)


# The type


cdef const char* _encoding(const char* record) noexcept nogil:
    if is_big(record):
        return b"hashtable"
    return b"intset" if has_ints(record) else b"listpack"


cdef size_t _length(const char* record) noexcept nogil:
    return set_length(record)


cdef size_t _bytes(const Value* value, size_t samples) noexcept nogil:
    cdef const BigSet* set = <const BigSet*> value
    return sizeof(BigSet) + table_bytes(&set.table) + records_bytes(&set.table, samples)


cdef Value* _copy(const Value* value) noexcept nogil:
    cdef const BigSet* set = <const BigSet*> value
    cdef BigSet* other = new_set()
    cdef size_t bucket = 0, position = 0
    cdef const char* record = following(&set.table, &bucket, &position)
    while record != NULL:
        insert(&other.table, changed_record(record, TRUE, NULL, 0), hash_of(key_of(record), key_bytes(record)))
        record = following(&set.table, &bucket, &position)
    return &other.head


cdef void _fill_shadow(Shadow* shadow) noexcept nogil:
    share_buckets(shadow, &(<BigSet*> shadow.old).table)


cdef bint _free(void* value, size_t* at) noexcept nogil:
    if close_some(&(<BigSet*> value).table, at):
        return True
    free(value)
    return False


cdef bint _defragment(Value* value, Progress* progress) noexcept nogil:
    return defragment_table(&(<BigSet*> value).table, progress)


set_type.name = b"set"
set_type.encoding = _encoding
set_type.length = _length
set_type.bytes = _bytes
set_type.copy = _copy
set_type.free = _free
set_type.defragment = _defragment
register_type(&set_type, PACKED_SET)
register_type(&set_type, ints_kind(2))
register_type(&set_type, ints_kind(4))
register_type(&set_type, ints_kind(8))
register_shadow(&set_type, sizeof(BigSet), _fill_shadow, NULL)
