# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Hashes: fields with values, each of which may have an expiry time.

A small hash is stored in its record: see packed.pyx. A big hash has a table, whose records hold the expiry times, and a
ranking of the fields that have one. As in Redis, it never becomes small again.

OBJECT ENCODING reports listpack, listpackex (with expiry times) or hashtable, by Redis's limits. A hash of few fields
stays small although a string is too long for a listpack, as a session's token often is. It is marked AS_HASHTABLE.

An expired field stays until it is removed. Readers pass a time, and fields that expire by then are hidden:
see common.pyx.

Source: the pages of the hash commands; t_hash.c of Redis 7.2 for when encodings change.
"""

from libc.stdint cimport int64_t, uint64_t
from libc.string cimport memset

from node.engine.core.memory cimport Progress, allocate, free
from node.engine.core.records cimport (
    STRING, VALUE, changed_record, free_record, new_record, timed_record,
)
from node.engine.core.shadows cimport Shadow, kept_copy, register_shadow, shadow_of, share_buckets, unshare_record
from node.engine.core.table cimport (
    close_some, defragment_entry, find, hash_of, insert, next_entry_to_move, open_table, put_back, record_at, records_bytes,
    replace, store_at, table_bytes, take,
)
from node.engine.core.values cimport register_type
from node.engine.core.ranking cimport (
    Chunk, Entry, add_entry, close_chunks, defragment_ranked, defragment_ranking, entry_of, fill, rank_of, ranking_bytes,
    sort_entries, take_entry,
)
from node.engine.core.templates cimport HAS_TEMPLATE, head_of, names_of, template_of
from node.engine.hashes.packed cimport (
    HASHTABLE_BYTES_MAX, HASHTABLE_FIELDS_MAX, PLAIN_HEAD_BYTES, Place, fields_before, locate, plain_bytes, position_count,
    remove_packed, set_head, set_packed, set_packed_expiry, values_end, values_offset,
)


# Reading


cdef void open_cursor(Cursor* cursor, const char* record, int64_t hidden_ms) noexcept nogil:
    """Puts a cursor before the first field. The hash must not change while it is used."""
    cursor.hidden_ms, cursor.table, cursor.expiries = hidden_ms, NULL, NULL
    cursor.bucket = cursor.position = 0
    if is_big(record):
        cursor.table = &big_hash(record).table
        return
    cdef const char* value = value_of(record)
    if head_of(value) & HAS_TEMPLATE:
        cursor.item = names_of(template_of(value))
        cursor.end = cursor.item + template_of(value).size
        cursor.shared, cursor.text, cursor.index = value, value + values_offset(template_of(value).count), 0
    else:
        cursor.shared, cursor.item, cursor.end = NULL, value + PLAIN_HEAD_BYTES, values_end(record)
    if head_of(value) & HAS_EXPIRIES:
        cursor.expiries = values_end(record)


cdef bint find_field(const char* record, const char* name, size_t size, Field* field) noexcept nogil:
    """Looks up a field's value and expiry time; False if the field is missing."""
    cdef uint64_t* entry
    cdef Place place
    field.name, field.name_size, field.expire_at_ms = name, size, 0
    if is_big(record):
        entry = find(&big_hash(record).table, name, size, hash_of(name, size))
        if entry == NULL:
            return False
        _read(record_at(entry), field)
        return True
    if not locate(record, name, size, &place):
        return False
    if has_flag(record, HAS_EXPIRIES):
        field.expire_at_ms = expiry_at(values_end(record), fields_before(value_of(record), place.position))
    read_value(place.start, place.code, &field.text, &field.size)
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
    if has_flag(record, HAS_EXPIRIES):
        expiries = values_end(record)
        for position in range(packed_count(value_of(record))):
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


# Changes


cdef bint set_field(
    Key* key, const Limits* limits, const char* name, size_t size, const char* text, size_t text_size, bint keeps_expiry
) noexcept nogil:
    """Sets a field's value, and clears its expiry time unless `keeps_expiry`. Returns whether it is new.

    A hash that exceeds the limits becomes a big one.
    """
    if not is_big(key.record) and <int64_t> max(size, text_size) > limits.hash_value:
        if size + text_size > HASHTABLE_BYTES_MAX:
            make_big(key)
        else:
            set_head(value_of(key.record), head_of(value_of(key.record)) | AS_HASHTABLE)
    if is_big(key.record):
        return _set_big(big_hash(key.record), name, size, text, text_size, keeps_expiry)
    cdef bint is_new = set_packed(key, name, size, text, text_size, keeps_expiry)
    if _is_too_big(key.record, limits):
        make_big(key)
    return is_new


cdef inline bint _is_too_big(const char* record, const Limits* limits) noexcept nogil:
    """A template makes no difference, or a small hash could be loaded as a big one."""
    cdef const char* value = value_of(record)
    cdef size_t count_max = limits.hash_entries, size_max = value_bytes(record)
    if head_of(value) & AS_HASHTABLE:
        count_max = min(count_max, <size_t> HASHTABLE_FIELDS_MAX)
        if head_of(value) & HAS_TEMPLATE:
            size_max += PLAIN_HEAD_BYTES + template_of(value).size + template_of(value).count
        if size_max > HASHTABLE_BYTES_MAX and plain_bytes(record) > HASHTABLE_BYTES_MAX:
            return True
    return position_count(value) > count_max and packed_count(value) > count_max


cdef inline void _unshare(BigHash* hash, const char* name, size_t size, bint needs_value) noexcept nogil:
    """Call before a field is added, changed or removed: see shadows.pyx."""
    cdef Shadow* shadow = shadow_of(&hash.head)
    cdef char* copy = NULL if shadow == NULL else unshare_record(shadow, &hash.table, name, size, needs_value)
    if copy != NULL and copy[0] & TIMED:
        entry_of(&hash.expiring, copy, <double> expiry_of(copy)).record = copy


cdef bint _set_big(
    BigHash* hash, const char* name, size_t size, const char* text, size_t text_size, bint keeps_expiry
) noexcept nogil:
    _unshare(hash, name, size, False)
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


cdef char* take_field(BigHash* hash, const char* name, size_t size) noexcept nogil:
    """Takes out a field's record, which is the caller's to free; NULL if it is missing."""
    _unshare(hash, name, size, False)
    cdef char* record = take(&hash.table, name, size, hash_of(name, size))
    if record != NULL and record[0] & TIMED:
        take_entry(&hash.expiring, record, <double> expiry_of(record))
    return record


cdef bint remove_field(Key* key, const char* name, size_t size) noexcept nogil:
    """Removes a field; False if it is missing. `name` may point into the hash."""
    if not is_big(key.record):
        return remove_packed(key, name, size)
    cdef char* record = take_field(big_hash(key.record), name, size)
    if record == NULL:
        return False
    free_record(record)
    return True


cdef void set_field_expiry(Key* key, const char* name, size_t size, int64_t expire_at_ms) noexcept nogil:
    """Sets the expiry time of an existing field; 0 removes the expiry time."""
    cdef Place place
    cdef uint64_t* entry
    cdef char* record
    cdef BigHash* hash
    if not is_big(key.record):
        if locate(key.record, name, size, &place):
            set_packed_expiry(key, place.position, expire_at_ms)
        return
    hash = big_hash(key.record)
    _unshare(hash, name, size, True)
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
    if has_flag(key.record, HAS_EXPIRIES):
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
    if not is_listpack(record):
        return b"hashtable"
    return b"listpackex" if has_flag(record, HAS_EXPIRIES) else b"listpack"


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


cdef void _fill_shadow(Shadow* shadow) noexcept nogil:
    """Of the ranking, encoders need only the earliest expiry time."""
    cdef BigHash* old = <BigHash*> shadow.old
    cdef Chunk first
    share_buckets(shadow, &old.table)
    if old.expiring.count:
        first = Chunk(<Entry*> kept_copy(shadow, entries_of(old.expiring.chunks), sizeof(Entry)), 0, 1, 1)
        old.expiring = Ranking(<Chunk*> kept_copy(shadow, &first, sizeof(first)), 1, 1, 1)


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
register_shadow(&hash_type, sizeof(BigHash), _fill_shadow, NULL)
