# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Small hashes, which are stored in their record with their fields in insertion order.

A plain hash has its own names:

    head        4 bytes: flags, misses, and the number of fields
    fields      each name followed by its value (items.pxd)

Any other shares them through a template (core/templates.pyx):

    head        2 bytes: flags, and the template's number
    size codes  4 bits for each of the template's names: the length of a short value, PREFIXED or GAP
    values

If some field has an expiry time, both end with 8 bytes per field, 0 for none, and then the earliest of them.

Removing a field leaves a gap, so it never makes a hash longer.

At any other change of its names a hash looks for a template, and is plain if there is none. For a plain hash that takes
a pass over its names. So it gives up at a miss: a list of names that no other key seems to have. A hash that has
had a template is allowed three misses, so that it returns to it when a temporary field is removed.
"""

from libc.string cimport memmove

from node.engine.core.items cimport item_bytes
from node.engine.hashes.short_strings cimport copy_short, put_item
from node.engine.core.memory cimport give_block, take_block
from node.engine.core.records cimport changed_record, stretched_record
from node.engine.core.table cimport put_back, replace
from node.engine.core.name_lists cimport NAMES_MAX
from node.engine.core.templates cimport (
    OTHER_KEY, SHORT_VALUE_BYTES, SMALL_HASH, count_user, find_template, name_hash, pair_hash, template_for,
)

cdef enum:
    SPARSE = 8  # with so many positions for each field, a hash may be shorter without its template


cdef inline char* _stretch(Key* key, size_t offset, size_t gone, size_t more) noexcept nogil:
    """Replaces `gone` bytes of the value at `offset` with space for `more` bytes. Returns the value's new address."""
    key.record = stretched_record(key.record, offset, gone, more)
    put_back(key.entry, key.record)
    return value_of(key.record)


cdef inline size_t _coded_bytes(size_t size) noexcept nogil:
    return size if size <= SHORT_VALUE_BYTES else item_bytes(size)


cdef inline void _set_code(char* value, size_t position, size_t code) noexcept nogil:
    cdef char* codes = value + HEAD_BYTES + (position >> 1)
    codes[0] = <char> (codes[0] & 15 | code << 4 if position & 1 else codes[0] & 240 | code)


cdef inline char* _write_coded(char* value, size_t position, char* to, const char* text, size_t size) noexcept nogil:
    """Writes a field's value and its size code; returns where the next value goes."""
    if size > SHORT_VALUE_BYTES:
        _set_code(value, position, PREFIXED)
        return put_item(to, text, size)
    _set_code(value, position, size)
    return copy_short(to, text, size)


# From one form to the other


cdef const Template* choose_template(char* value, Fingerprint fingerprint, uint64_t key_hash) noexcept nogil:
    """Finds or creates the template for a plain hash that has not given up; NULL if there is none."""
    cdef size_t count = packed_count(value)
    cdef const Template* found
    cdef bint is_unseen
    if not 0 < count <= NAMES_MAX:
        return NULL
    found = find_template(fingerprint.sum)
    if found != NULL:
        return found
    found = template_for(fingerprint, value + PLAIN_HEAD_BYTES, count, key_hash, &is_unseen)
    if found == NULL and is_unseen:
        set_head(value, head_of(value) + ONE_MISS)
    return found


cdef size_t write_shared(char* to, const Template* shared, const char* value, size_t size) noexcept nogil:
    """Writes a plain hash of `size` bytes without its names.

    Returns the new size, or 0 if the template does not cover the hash or would make it longer.
    """
    cdef const char* item = value + PLAIN_HEAD_BYTES
    cdef const char* names = names_of(shared)
    cdef const char* name
    cdef const char* text
    cdef const char* behind
    cdef size_t position, name_size, text_size, count = shared.count, left = packed_count(value)
    if left != count and values_offset(count) > _overhead_bytes(value):
        return 0
    cdef char* end = to + values_offset(count)
    memset(to, 0, end - to)
    set_head(to, shared.number << FLAG_BITS | head_of(value) & FLAGS | HAS_TEMPLATE)
    for position in range(count):
        if left:
            names = read_item(names, &name, &name_size)
            behind = read_item(item, &text, &text_size)
            if name_size == text_size and are_equal(name, text, name_size):
                item = read_item(behind, &text, &text_size)
                end = _write_coded(to, position, end, text, text_size)
                left -= 1
                continue
        _set_code(to, position, GAP)
    if left:
        return 0
    size -= item - value
    if size:
        memcpy(end, item, size)
    return end + size - to


cdef size_t _overhead_bytes(const char* value) noexcept nogil:
    """The bytes of a plain hash that a head and size codes would replace."""
    cdef const char* item = value + PLAIN_HEAD_BYTES
    cdef size_t size = PLAIN_HEAD_BYTES
    for _ in range(packed_count(value)):
        size += skip_item(item) - item + (<unsigned char> skip_item(item)[0] <= SHORT_VALUE_BYTES)
        item = skip_item(skip_item(item))
    return size


cdef size_t plain_bytes(const char* record) noexcept nogil:
    """The size that the hash has, or would have, without a template."""
    cdef const char* value = value_of(record)
    if not head_of(value) & HAS_TEMPLATE:
        return value_bytes(record)
    cdef const char* item = names_of(template_of(value))
    cdef size_t position, size = PLAIN_HEAD_BYTES + value_bytes(record) - values_offset(position_count(value))
    for position in range(position_count(value)):
        if code_at(value, position) != GAP:
            size += skip_item(item) - item + (code_at(value, position) != PREFIXED)
        item = skip_item(item)
    return size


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
    cdef const Template* shared = choose_template(value, fingerprint, <uint64_t> OTHER_KEY if had_template else key.hashed)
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
    cdef size_t position, size
    key.record = changed_record(key.record, SMALL_HASH, NULL, plain_bytes(key.record))
    cdef char* to = value_of(key.record)
    set_plain_head(to, packed_count(value), head_of(value) & FLAGS & ~HAS_TEMPLATE)
    to += PLAIN_HEAD_BYTES
    for position in range(shared.count):
        names = read_item(names, &text, &size)
        if code_at(value, position) != GAP:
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


cdef inline void _switch_template(char* value, const Template* shared) noexcept nogil:
    count_user(value, -1)
    set_head(value, shared.number << FLAG_BITS | head_of(value) & FLAGS)
    count_user(value, 1)


# Changes


cdef bint set_packed(Key* key, const char* name, size_t size, const char* text, size_t text_size, bint keeps_expiry) noexcept nogil:
    """Like `set_field`, without any limit."""
    cdef Place place
    cdef char* value = value_of(key.record)
    cdef bint has_name = locate_name(key.record, name, size, &place)
    if not has_name or place.code == GAP:
        if has_name and fields_before(value, place.position) == packed_count(value):  # a new field must be the last
            _fill_gap(key, place.position, text, text_size)
        else:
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


cdef inline size_t _prepare_append(Key* key) noexcept nogil:
    """Adds an entry for a new field to the expiry times, if any. Returns the offset at which the values end."""
    cdef size_t end = values_end(key.record) - value_of(key.record), start
    if has_flag(key.record, HAS_EXPIRIES):
        start = value_bytes(key.record) - EXPIRY_BYTES
        memset(_stretch(key, start, 0, EXPIRY_BYTES) + start, 0, EXPIRY_BYTES)
    return end


cdef void _fill_gap(Key* key, size_t position, const char* text, size_t size) noexcept nogil:
    cdef size_t end = _prepare_append(key)
    cdef char* value = _stretch(key, end, 0, _coded_bytes(size))
    _write_coded(value, position, value + end, text, size)


cdef inline void _append(Key* key, const char* name, size_t size, const char* text, size_t text_size) noexcept nogil:
    cdef char* value = value_of(key.record)
    cdef size_t count, end, start
    cdef int head = head_of(value)
    cdef const Template* shared = NULL
    if head & HAS_TEMPLATE:
        shared = _with_name(template_of(value), name, size)
        if shared == NULL:
            _make_plain(key)
    count = position_count(value_of(key.record))
    end = _prepare_append(key)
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
    if not locate(key.record, name, size, &place):
        return False
    if count == 1:
        count_user(value, -1)
        set_plain_head(_stretch(key, 0, value_bytes(key.record), PLAIN_HEAD_BYTES), 0, head & AS_HASHTABLE)
        return True
    start, end = (place.start if head & HAS_TEMPLATE else place.name) - value, skip_value(place.start, place.code) - value
    if head & HAS_EXPIRIES:
        _remove_expiry(key, place.position)
    value = _stretch(key, start, end - start, 0)
    if head & HAS_TEMPLATE:
        _set_code(value, place.position, GAP)
        if SPARSE * (count - 1) <= position_count(value) and plain_bytes(key.record) < value_bytes(key.record):
            _make_plain(key)
        return True
    set_plain_head(value, count - 1, head_of(value) & (FLAGS | MISSES))
    if _may_share(value):
        _share(key, False)
    return True


# Expiry times


cdef void _remove_expiry(Key* key, size_t position) noexcept nogil:
    """Removes a field's entry from the expiry times, before the field itself goes."""
    set_packed_expiry(key, position, 0)
    cdef const char* value = value_of(key.record)
    if head_of(value) & HAS_EXPIRIES:
        _stretch(key, values_end(key.record) - value + EXPIRY_BYTES * fields_before(value, position), EXPIRY_BYTES, 0)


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
    cdef size_t index = fields_before(value, position)
    old, earliest = expiry_at(expiries, index), expiry_at(expiries, count)
    memcpy(expiries + EXPIRY_BYTES * index, &expire_at_ms, EXPIRY_BYTES)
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
