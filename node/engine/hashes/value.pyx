# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Hashes: fields with values, each of which may have an expiry time.

A small hash is stored in its record:

    count       4 bytes; the highest bit says that there are expiry times
    fields      in insertion order (items.pxd), each followed by its value
    expiry times   only if some field has one: 8 bytes per field, 0 for none, then the earliest of them

A big hash has a table, whose records hold the expiry times, and a ranking of the fields that have one. As in
Redis, it never becomes small again. The limits are Redis's too: OBJECT ENCODING reports listpack, listpackex
(with expiry times) or hashtable.

An expired field stays until it is removed. Readers pass a time, and fields that expire by then are hidden:
see common.pyx.

Source: the pages of the hash commands; t_hash.c of Redis 7.2 for when encodings change.
"""

from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset

from node.engine.core.items cimport item_bytes, read_item, skip_item, write_item
from node.engine.core.memory cimport Progress, allocate, free
from node.engine.core.records cimport (
    STRING, VALUE, changed_record, free_record, new_record, stretched_record, timed_record,
)
from node.engine.core.table cimport (
    close_some, defragment_entry, find, hash_of, insert, next_entry_to_move, open_table, put_back, record_at, records_bytes,
    replace, store_at, table_bytes, take,
)
from node.engine.core.values cimport register_type
from node.engine.core.ranking cimport (
    Entry, add_entry, close_chunks, defragment_ranked, defragment_ranking, fill, rank_of, ranking_bytes, sort_entries,
    take_entry,
)


# Reading


cdef void open_cursor(Cursor* cursor, const char* record, int64_t hidden_ms) noexcept nogil:
    """Puts a cursor before the first field. The hash must not change while it is used."""
    cursor.hidden_ms, cursor.table, cursor.expiries = hidden_ms, NULL, NULL
    cursor.bucket = cursor.position = 0
    if is_big(record):
        cursor.table = &big_hash(record).table
        return
    cursor.item, cursor.end = first_item(record), items_end(record)
    if has_small_expiries(record):
        cursor.expiries = cursor.end


cdef bint find_field(const char* record, const char* name, size_t size, Field* field) noexcept nogil:
    """Looks up a field's value and expiry time; False if the field is missing."""
    cdef uint64_t* entry
    cdef const char* item
    cdef const char* end
    cdef size_t position
    field.name, field.name_size, field.expire_at_ms = name, size, 0
    if is_big(record):
        entry = find(&big_hash(record).table, name, size, hash_of(name, size))
        if entry == NULL:
            return False
        _read(record_at(entry), field)
        return True
    end = items_end(record)
    item = find_name(first_item(record), end, name, size, &position)
    if item == NULL:
        return False
    read_item(skip_item(item), &field.text, &field.size)
    if has_small_expiries(record):
        field.expire_at_ms = expiry_at(end, position)
    return True


cdef inline void _read(const char* record, Field* field) noexcept nogil:
    field.name, field.name_size = key_of(record), key_bytes(record)
    field.text, field.size = value_of(record), value_bytes(record)
    field.expire_at_ms = expiry_of(record) if record[0] & TIMED else 0


cdef size_t due_count(const char* record, int64_t now_ms) noexcept nogil:
    """The number of expired fields."""
    cdef const char* expiries
    cdef size_t position, count = 0
    if is_big(record):
        return rank_of(&big_hash(record).expiring, <double> (now_ms + 1), b"", 0)
    if has_small_expiries(record):
        expiries = items_end(record)
        for position in range(small_count(record)):
            count += 0 < expiry_at(expiries, position) <= now_ms
    return count


cdef bint next_due(const char* record, int64_t now_ms, Field* field) noexcept nogil:
    """Finds an expired field (in a big hash, the earliest); False if there is none."""
    cdef Cursor cursor
    if not 0 < next_expiry(record) <= now_ms:
        return False
    if is_big(record):
        _read(entries_of(&big_hash(record).expiring.chunks[0])[0].record, field)
        return True
    open_cursor(&cursor, record, 0)
    while next_field(&cursor, field):
        if 0 < field.expire_at_ms <= now_ms:
            return True
    return False


# Small hashes: changes


cdef void _stretch(Key* key, const char* at, size_t gone, size_t more) noexcept nogil:
    """Replaces `gone` bytes of the value at `at` with space for `more` bytes."""
    key.record = stretched_record(key.record, at - value_of(key.record), gone, more)
    put_back(key.entry, key.record)


cdef inline void _set_count(char* record, size_t count, bint has_expiries) noexcept nogil:
    cdef uint32_t arg = <uint32_t> count | (HAS_EXPIRIES if has_expiries else 0)
    memcpy(value_of(record), &arg, COUNT_BYTES)


cdef void _time_small(Key* key, size_t position, int64_t expire_at_ms) noexcept nogil:
    """Sets a field's expiry time, 0 for none. The array of expiry times exists only while some field has one."""
    cdef size_t count = small_count(key.record), other, end
    cdef int64_t found, old, earliest
    cdef char* expiries
    if not has_small_expiries(key.record):
        if not expire_at_ms:
            return
        end = value_bytes(key.record)
        _stretch(key, value_of(key.record) + end, 0, EXPIRY_BYTES * (count + 1))
        _set_count(key.record, count, True)
        memset(value_of(key.record) + end, 0, EXPIRY_BYTES * (count + 1))
    expiries = <char*> items_end(key.record)
    old, earliest = expiry_at(expiries, position), expiry_at(expiries, count)
    memcpy(expiries + EXPIRY_BYTES * position, &expire_at_ms, EXPIRY_BYTES)
    if expire_at_ms and (not earliest or expire_at_ms < earliest):
        earliest = expire_at_ms
    elif old == earliest:
        earliest = 0
        for other in range(count):
            found = expiry_at(expiries, other)
            if found and (not earliest or found < earliest):
                earliest = found
    if earliest:
        memcpy(expiries + EXPIRY_BYTES * count, &earliest, EXPIRY_BYTES)
    else:
        _stretch(key, expiries, EXPIRY_BYTES * (count + 1), 0)
        _set_count(key.record, count, False)


cdef void _add_small(Key* key, const char* name, size_t size, const char* text, size_t text_size) noexcept nogil:
    """Appends a field that is not yet present."""
    cdef size_t count = small_count(key.record), more = item_bytes(size) + item_bytes(text_size)
    cdef const char* end = items_end(key.record)
    cdef size_t position = end - value_of(key.record)
    cdef bint has_expiries = has_small_expiries(key.record)
    _stretch(key, end, 0, more)
    write_item(write_item(value_of(key.record) + position, name, size), text, text_size)
    if has_expiries:
        end = value_of(key.record) + value_bytes(key.record) - EXPIRY_BYTES
        position = end - value_of(key.record)
        _stretch(key, end, 0, EXPIRY_BYTES)
        memset(value_of(key.record) + position, 0, EXPIRY_BYTES)
    _set_count(key.record, count + 1, has_expiries)


cdef void _remove_small(Key* key, const char* item, size_t position) noexcept nogil:
    """Removes the field at `item`, whose index is `position`."""
    cdef size_t start = item - value_of(key.record), count
    if has_small_expiries(key.record):
        _time_small(key, position, 0)
    if has_small_expiries(key.record):
        _stretch(key, items_end(key.record) + EXPIRY_BYTES * position, EXPIRY_BYTES, 0)
    count = small_count(key.record)
    item = value_of(key.record) + start
    _set_count(key.record, count - 1, has_small_expiries(key.record))
    _stretch(key, item, skip_item(skip_item(item)) - item, 0)


# Any hash: changes


cdef bint set_field(
    Key* key, const Limits* limits, const char* name, size_t size, const char* text, size_t text_size, bint keeps_expiry
) noexcept nogil:
    """Sets a field's value, and clears its expiry time unless `keeps_expiry`. Returns whether it is new.

    A hash that exceeds the limits becomes a big one.
    """
    cdef const char* item
    cdef const char* old
    cdef size_t position, start, gone, more
    if is_big(key.record):
        return _set_big(big_hash(key.record), name, size, text, text_size, keeps_expiry)
    if <int64_t> size > limits.hash_value or <int64_t> text_size > limits.hash_value:
        make_big(key)
        return _set_big(big_hash(key.record), name, size, text, text_size, keeps_expiry)
    item = find_name(first_item(key.record), items_end(key.record), name, size, &position)
    if item == NULL:
        _add_small(key, name, size, text, text_size)
    else:
        old = skip_item(item)
        start, gone, more = old - value_of(key.record), skip_item(old) - old, item_bytes(text_size)
        if gone != more:
            _stretch(key, old, gone, more)
        write_item(value_of(key.record) + start, text, text_size)
        if not keeps_expiry and has_small_expiries(key.record):
            _time_small(key, position, 0)
    if <int64_t> small_count(key.record) > limits.hash_entries:
        make_big(key)
    return item == NULL


cdef bint _set_big(
    BigHash* hash, const char* name, size_t size, const char* text, size_t text_size, bint keeps_expiry
) noexcept nogil:
    cdef uint64_t hashed = hash_of(name, size)
    cdef uint64_t* entry = find(&hash.table, name, size, hashed)
    cdef int64_t expire_at_ms
    cdef char* record
    if entry == NULL or not record_at(entry)[0] & TIMED:
        return store_at(&hash.table, entry, name, size, hashed, STRING, text, text_size)
    expire_at_ms = expiry_of(record_at(entry))
    take_entry(&hash.expiring, record_at(entry), <double> expire_at_ms)
    record = new_record(name, size, STRING, text, text_size, expire_at_ms if keeps_expiry else 0, NULL)
    replace(entry, record)
    if keeps_expiry:
        add_entry(&hash.expiring, record, <double> expire_at_ms)
    return False


cdef bint remove_field(Key* key, const char* name, size_t size) noexcept nogil:
    """Removes a field; False if it is missing. `name` may point into the hash."""
    cdef size_t position
    cdef const char* item
    cdef uint64_t hashed
    cdef uint64_t* entry
    cdef BigHash* hash
    if not is_big(key.record):
        item = find_name(first_item(key.record), items_end(key.record), name, size, &position)
        if item == NULL:
            return False
        _remove_small(key, item, position)
        return True
    hash, hashed = big_hash(key.record), hash_of(name, size)
    entry = find(&hash.table, name, size, hashed)
    if entry == NULL:
        return False
    if record_at(entry)[0] & TIMED:
        take_entry(&hash.expiring, record_at(entry), <double> expiry_of(record_at(entry)))
    free_record(take(&hash.table, name, size, hashed))
    return True


cdef void set_field_expiry(Key* key, const char* name, size_t size, int64_t expire_at_ms) noexcept nogil:
    """Sets the expiry time of an existing field; 0 removes the expiry time."""
    cdef size_t position = 0
    cdef uint64_t* entry
    cdef char* record
    cdef BigHash* hash
    if not is_big(key.record):
        find_name(first_item(key.record), items_end(key.record), name, size, &position)
        _time_small(key, position, expire_at_ms)
        return
    hash = big_hash(key.record)
    entry = find(&hash.table, name, size, hash_of(name, size))
    record = record_at(entry)
    if record[0] & TIMED:
        take_entry(&hash.expiring, record, <double> expiry_of(record))
    elif not expire_at_ms:
        return
    record = timed_record(record, expire_at_ms)
    put_back(entry, record)
    if expire_at_ms:
        add_entry(&hash.expiring, record, <double> expire_at_ms)


cdef void make_big(Key* key) noexcept nogil:
    """Converts a small hash to a big one."""
    cdef BigHash* hash = new_hash()
    cdef Cursor cursor
    cdef Field field
    open_cursor(&cursor, key.record, 0)
    while next_field(&cursor, &field):
        put_new_field(hash, &field)
    if has_small_expiries(key.record):
        order_expiries(hash)
    replace(key.entry, changed_record(key.record, VALUE, <const char*> &hash, 8))
    key.record = record_at(key.entry)


# Big hashes


cdef BigHash* new_hash() noexcept nogil:
    """An empty big hash with one owner."""
    cdef BigHash* hash = <BigHash*> allocate(sizeof(BigHash))
    hash.head.type, hash.head.owners = &hash_type, 1
    open_table(&hash.table)
    memset(&hash.expiring, 0, sizeof(Ranking))
    return hash


cdef bint put_new_field(BigHash* hash, const Field* field) noexcept nogil:
    """Adds a field and its expiry time to the table, but not to the ranking. False, unchanged, if it exists."""
    cdef uint64_t hashed = hash_of(field.name, field.name_size)
    if find(&hash.table, field.name, field.name_size, hashed) != NULL:
        return False
    insert(
        &hash.table, new_record(field.name, field.name_size, STRING, field.text, field.size, field.expire_at_ms, NULL), hashed
    )
    return True


cdef void order_expiries(BigHash* hash) noexcept nogil:
    """Builds the ranking of expiring fields, which so far are only in the table."""
    cdef Entry* entries = <Entry*> allocate(max(hash.table.count, 1) * sizeof(Entry))
    cdef size_t bucket = 0, position = 0
    cdef Py_ssize_t count = 0
    cdef char* record = following(&hash.table, &bucket, &position)
    while record != NULL:
        if record[0] & TIMED:
            entries[count].score, entries[count].record = <double> expiry_of(record), record
            count += 1
        record = following(&hash.table, &bucket, &position)
    sort_entries(entries, count)
    fill(&hash.expiring, entries, count)
    free(entries)


# The type


cdef const char* _encoding(const char* record) noexcept nogil:
    if is_big(record):
        return b"hashtable"
    return b"listpackex" if has_small_expiries(record) else b"listpack"


cdef size_t _length(const char* record) noexcept nogil:
    return hash_length(record)


cdef size_t _bytes(const Value* value, size_t samples) noexcept nogil:
    cdef const BigHash* hash = <const BigHash*> value
    return sizeof(BigHash) + table_bytes(&hash.table) + records_bytes(&hash.table, samples) + ranking_bytes(&hash.expiring)


cdef Value* _copy(const Value* value) noexcept nogil:
    cdef const BigHash* hash = <const BigHash*> value
    cdef BigHash* other = new_hash()
    cdef size_t bucket = 0, position = 0
    cdef const char* record = following(&hash.table, &bucket, &position)
    cdef Field field
    while record != NULL:
        _read(record, &field)
        put_new_field(other, &field)
        record = following(&hash.table, &bucket, &position)
    if hash.expiring.count:
        order_expiries(other)
    return &other.head


cdef bint _free(void* value, size_t* at) noexcept nogil:
    cdef BigHash* hash = <BigHash*> value
    if close_chunks(&hash.expiring) or close_some(&hash.table, at):
        return True
    free(hash)
    return False


cdef bint _defragment(Value* value, Progress* progress) noexcept nogil:
    cdef BigHash* hash = <BigHash*> value
    cdef uint64_t* entry = next_entry_to_move(&hash.table, progress)
    if entry == NULL:
        return defragment_ranking(&hash.expiring, progress)
    if record_at(entry)[0] & TIMED:
        defragment_ranked(&hash.expiring, entry, <double> expiry_of(record_at(entry)))
    else:
        defragment_entry(entry)
    return True


hash_type.name = b"hash"
hash_type.encoding = _encoding
hash_type.length = _length
hash_type.bytes = _bytes
hash_type.copy = _copy
hash_type.free = _free
hash_type.defragment = _defragment
hash_type.due_ms = next_expiry
register_type(&hash_type, SMALL_HASH)
