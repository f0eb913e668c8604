# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Small hashes, which are stored in their record with their fields in insertion order.

A plain hash has its own names:

    head        4 bytes: flags, misses, and the number of fields
    fields      each name followed by its value (items.pxd)

Any other shares them through a template (core/templates.pyx), and is always shorter:

    head        2 bytes: flags, and the template's number
    size codes  4 bits per field: the length of a short value, or PREFIXED
    values

If some field has an expiry time, both end with 8 bytes per field, 0 for none, and then the earliest of them.

A hash looks for a template whenever its names change, and is plain if there is none. For a plain hash that takes a pass
over its names. So it gives up at a miss: a list of names that no other key seems to have. A hash that has had a
template is allowed three misses, so that it returns to it when a temporary field is removed.
"""

from libc.string cimport memmove

from node.engine.core.items cimport item_bytes
from node.engine.hashes.short_strings cimport copy_short, put_item
from node.engine.core.memory cimport give_block, take_block
from node.engine.core.records cimport changed_record, stretched_record
from node.engine.core.table cimport put_back, replace
from node.engine.core.templates cimport (
    COMMON, NAMES_MAX, SMALL_HASH, UNSEEN, Frequency, add_template, count_miss, count_user, find_template, name_hash, pair_hash,
)


cdef inline char* _stretch(Key* key, size_t offset, size_t gone, size_t more) noexcept nogil:
    """Replaces `gone` bytes of the value at `offset` with space for `more` bytes. Returns the value's new address."""
    key.record = stretched_record(key.record, offset, gone, more)
    put_back(key.entry, key.record)
    return value_of(key.record)


cdef inline size_t _coded_bytes(size_t size) noexcept nogil:
    return size if size < PREFIXED else item_bytes(size)


cdef inline char* _write_coded(char* value, size_t position, char* to, const char* text, size_t size) noexcept nogil:
    """Writes a field's value and its size code; returns where the next value goes."""
    cdef char* codes = value + HEAD_BYTES + (position >> 1)
    cdef size_t code = min(size, <size_t> PREFIXED)
    codes[0] = <char> (codes[0] & 15 | code << 4 if position & 1 else codes[0] & 240 | code)
    if code == PREFIXED:
        return put_item(to, text, size)
    return copy_short(to, text, size)


# From one form to the other


cdef const Template* choose_template(char* value, Fingerprint fingerprint, uint64_t key_hash) noexcept nogil:
    """Finds or creates the template for a plain hash that has not given up; NULL if there is none. `key_hash` may be 0."""
    cdef size_t count = packed_count(value)
    cdef const Template* found
    cdef Frequency frequency
    if not 0 < count <= NAMES_MAX:
        return NULL
    found = find_template(fingerprint.sum)
    if found != NULL:
        return found
    frequency = count_miss(fingerprint.sum, key_hash)
    if frequency == COMMON:
        found = add_template(fingerprint, value + PLAIN_HEAD_BYTES, count)
    if frequency == UNSEEN:
        set_head(value, head_of(value) + ONE_MISS)
    return found


cdef size_t write_shared(char* to, const Template* shared, const char* value, size_t size) noexcept nogil:
    """Writes a plain hash of `size` bytes without its names. Returns the new size, or 0 if the template has other names."""
    cdef const char* item = value + PLAIN_HEAD_BYTES
    cdef const char* names = names_of(shared)
    cdef const char* name
    cdef const char* text
    cdef size_t position, name_size, text_size, count = shared.count
    if packed_count(value) != count:
        return 0
    cdef char* end = to + values_offset(count)
    memset(to, 0, end - to)
    set_head(to, shared.number << FLAG_BITS | head_of(value) & FLAGS | HAS_TEMPLATE)
    for position in range(count):
        names = read_item(names, &name, &name_size)
        item = read_item(item, &text, &text_size)
        if name_size != text_size or not are_equal(name, text, name_size):
            return 0
        item = read_item(item, &text, &text_size)
        end = _write_coded(to, position, end, text, text_size)
    size -= item - value
    if size:
        memcpy(end, item, size)
    return end + size - to


cdef inline bint _may_share(const char* value) noexcept nogil:
    return head_of(value) & MISSES != MISSES and 0 < packed_count(value) <= NAMES_MAX


cdef void _share(Key* key, bint had_template) noexcept nogil:
    """Gives a plain hash a template, if its names are common.

    A hash that has just left one counts as another key each time. Otherwise a field that comes and goes would
    convert it back and forth for ever.
    """
    cdef char* value = value_of(key.record)
    cdef const char* item = value + PLAIN_HEAD_BYTES
    cdef const char* name
    cdef size_t size, capacity = value_bytes(key.record)
    cdef Fingerprint fingerprint = Fingerprint(0, 0)
    for _ in range(packed_count(value)):
        item = skip_item(read_item(item, &name, &size))
        add_name(&fingerprint, name, size)
    cdef const Template* shared = choose_template(value, fingerprint, 0 if had_template else key.hashed)
    if shared == NULL:
        return
    cdef char* scratch = take_block(capacity)
    size = write_shared(scratch, shared, value, capacity)
    if size:
        key.record = changed_record(key.record, SMALL_HASH, scratch, size)
        replace(key.entry, key.record)
    give_block(scratch, capacity)


cdef void _make_plain(Key* key) noexcept nogil:
    cdef const char* value = value_of(key.record)
    cdef const Template* shared = template_of(value)
    cdef const char* names = names_of(shared)
    cdef const char* at = value + values_offset(shared.count)
    cdef const char* end = value + value_bytes(key.record)
    cdef const char* text
    cdef size_t position, count = shared.count, size = PLAIN_HEAD_BYTES + shared.size + (end - at)
    for position in range(count):
        size += code_at(value, position) != PREFIXED
    key.record = changed_record(key.record, SMALL_HASH, NULL, size)
    cdef char* to = value_of(key.record)
    set_plain_head(to, count, head_of(value) & FLAGS & ~HAS_TEMPLATE)
    to += PLAIN_HEAD_BYTES
    for position in range(count):
        names = read_item(names, &text, &size)
        to = put_item(to, text, size)
        at = read_value(at, code_at(value, position), &text, &size)
        to = put_item(to, text, size)
    memcpy(to, at, end - at)
    replace(key.entry, key.record)


# From one template to another


cdef inline const Template* _with_name(const Template* old, const char* name, size_t size) noexcept nogil:
    """The template with one more name at the end, or NULL."""
    cdef const Template* found = find_template(old.fingerprint.sum + pair_hash(old.fingerprint.last, name_hash(name, size)))
    if found == NULL or found.count != old.count + 1 or found.size != old.size + item_bytes(size):
        return NULL
    if memcmp(names_of(found), names_of(old), old.size) or not are_equal(names_of(found) + found.size - size, name, size):
        return NULL
    return found


cdef inline uint64_t _item_hash(const char* item) noexcept nogil:
    cdef const char* name
    cdef size_t size
    read_item(item, &name, &size)
    return name_hash(name, size)


cdef inline const Template* _without_name(const Template* old, const char* item) noexcept nogil:
    """The template that lacks the name at `item`, or NULL."""
    cdef const char* previous = names_of(old)
    cdef const char* behind = skip_item(item)
    cdef size_t offset = item - previous, rest = previous + old.size - behind
    cdef uint64_t before = 0, hashed = _item_hash(item), after = _item_hash(behind) if rest else 0
    if offset:
        while skip_item(previous) != item:
            previous = skip_item(previous)
        before = _item_hash(previous)
    cdef const Template* found = find_template(
        old.fingerprint.sum - pair_hash(before, hashed) - pair_hash(hashed, after) + pair_hash(before, after)
    )
    if found == NULL or found.size != offset + rest:
        return NULL
    if memcmp(names_of(found), names_of(old), offset) or memcmp(names_of(found) + offset, behind, rest):
        return NULL
    return found


cdef inline void _switch_template(char* value, const Template* shared) noexcept nogil:
    count_user(value, -1)
    set_head(value, shared.number << FLAG_BITS | head_of(value) & FLAGS)
    count_user(value, 1)


# Changes


cdef bint set_packed(Key* key, const char* name, size_t size, const char* text, size_t text_size, bint keeps_expiry) noexcept nogil:
    """Like `set_field`, without any limit."""
    cdef Place place
    cdef char* value = value_of(key.record)
    if not locate(key.record, name, size, &place):
        _append(key, name, size, text, text_size)
        return True
    cdef int head = head_of(value)
    cdef size_t offset = place.start - value, gone = skip_value(place.start, place.code) - place.start
    cdef size_t more = _coded_bytes(text_size) if head & HAS_TEMPLATE else item_bytes(text_size)
    if gone != more:
        value = _stretch(key, offset, gone, more)
    if head & HAS_TEMPLATE:
        _write_coded(value, place.position, value + offset, text, text_size)
    else:
        put_item(value + offset, text, text_size)
    if head & HAS_EXPIRIES and not keeps_expiry:
        set_packed_expiry(key, place.position, 0)
    return False


cdef inline void _append(Key* key, const char* name, size_t size, const char* text, size_t text_size) noexcept nogil:
    cdef char* value = value_of(key.record)
    cdef size_t count = packed_count(value), end, start
    cdef int head = head_of(value)
    cdef const Template* shared = NULL
    if head & HAS_TEMPLATE:
        shared = _with_name(template_of(value), name, size)
        if shared == NULL:
            _make_plain(key)
    end = values_end(key.record) - value_of(key.record)
    if head & HAS_EXPIRIES:
        start = end + EXPIRY_BYTES * count
        memset(_stretch(key, start, 0, EXPIRY_BYTES) + start, 0, EXPIRY_BYTES)
    if shared == NULL:
        value = _stretch(key, end, 0, item_bytes(size) + item_bytes(text_size))
        put_item(put_item(value + end, name, size), text, text_size)
        set_plain_head(value, count + 1, head_of(value) & (FLAGS | MISSES))
        if _may_share(value):
            _share(key, head & HAS_TEMPLATE)
        return
    value = _stretch(key, end, 0, _coded_bytes(text_size) + (count % 2 == 0))
    if count % 2 == 0:  # the size codes need another byte
        start = values_offset(count)
        memmove(value + start + 1, value + start, end - start)
        value[start] = 0
        end += 1
    _write_coded(value, count, value + end, text, text_size)
    _switch_template(value, shared)


cdef bint remove_packed(Key* key, const char* name, size_t size) noexcept nogil:
    """Like `remove_field`."""
    cdef Place place
    cdef char* value = value_of(key.record)
    cdef int head = head_of(value)
    cdef size_t count = packed_count(value), start, end
    cdef const Template* shared = NULL
    if not locate(key.record, name, size, &place):
        return False
    if count == 1:
        count_user(value, -1)
        set_plain_head(_stretch(key, 0, value_bytes(key.record), PLAIN_HEAD_BYTES), 0, head & AS_HASHTABLE)
        return True
    if head & HAS_TEMPLATE:
        shared = _without_name(template_of(value), place.name)
        if shared == NULL:
            _make_plain(key)
            value = value_of(key.record)
            place.name = value + PLAIN_HEAD_BYTES
            for _ in range(place.position):
                place.name = skip_item(skip_item(place.name))
            place.start, place.code = skip_item(place.name), PREFIXED
    start, end = (place.name if shared == NULL else place.start) - value, skip_value(place.start, place.code) - value
    if head & HAS_EXPIRIES:
        value = _remove_expiry(key, place.position)
    if shared == NULL:
        set_plain_head(value, count - 1, head_of(value) & (FLAGS | MISSES))
        if _may_share(_stretch(key, start, end - start, 0)):
            _share(key, head & HAS_TEMPLATE)
        return True
    _remove_code(value, place.position, count)
    if count % 2:  # the size codes need a byte less
        memmove(value + values_offset(count) - 1, value + values_offset(count), start - values_offset(count))
        start -= 1
    _switch_template(_stretch(key, start, end - start, 0), shared)
    return True


cdef inline void _remove_code(char* value, size_t position, size_t count) noexcept nogil:
    cdef unsigned char* codes = <unsigned char*> value + HEAD_BYTES
    cdef size_t at = position >> 1
    codes[at] = codes[at] & 15 if position & 1 else codes[at] >> 4
    while at < (count - 1) >> 1:
        codes[at] |= <unsigned char> (codes[at + 1] << 4)
        at += 1
        codes[at] >>= 4


# Expiry times


cdef char* _remove_expiry(Key* key, size_t position) noexcept nogil:
    """Removes a field's entry from the expiry times, before the field itself goes. Returns the value's new address."""
    set_packed_expiry(key, position, 0)
    if has_flag(key.record, HAS_EXPIRIES):
        _stretch(key, values_end(key.record) - value_of(key.record) + EXPIRY_BYTES * position, EXPIRY_BYTES, 0)
    return value_of(key.record)


cdef void set_packed_expiry(Key* key, size_t position, int64_t expire_at_ms) noexcept nogil:
    """Sets a field's expiry time, 0 for none. The array of expiry times exists only while some field has one."""
    cdef char* value = value_of(key.record)
    cdef size_t count = packed_count(value), size = EXPIRY_BYTES * (count + 1), end = value_bytes(key.record), other
    cdef int64_t found, old, earliest
    if head_of(value) & HAS_EXPIRIES:
        end -= size
    elif expire_at_ms:
        value = _stretch(key, end, 0, size)
        set_head(value, head_of(value) | HAS_EXPIRIES)
        memset(value + end, 0, size)
    else:
        return
    cdef char* expiries = value + end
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
        set_head(value, head_of(value) & ~HAS_EXPIRIES)
        _stretch(key, end, size, 0)
