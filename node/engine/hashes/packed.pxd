"""Small hashes: see packed.pyx. `value` is always the start of one, in a record or not."""

from libc.stdint cimport int64_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcmp, memcpy, memset

from node.engine.core.items cimport LONG_ITEM, read_item, skip_item
from node.engine.core.records cimport value_bytes, value_of
from node.engine.core.templates cimport (
    FLAG_BITS, HAS_TEMPLATE, HEAD_BYTES, Fingerprint, Template, add_name, head_of, names_of, template_of,
)
from node.engine.hashes.short_strings cimport are_equal
from node.engine.request cimport Key


cdef extern from *:
    bint likely(bint condition) noexcept nogil

cdef enum:
    # In the head, beside HAS_TEMPLATE
    HAS_EXPIRIES = 2
    AS_HASHTABLE = 4  # it has had a string above hash-max-listpack-value
    FLAGS = 7
    # Without a template
    ONE_MISS = 1 << FLAG_BITS
    LAST_TRY = 2 << FLAG_BITS
    MISSES = 3 << FLAG_BITS
    COUNT_SHIFT = FLAG_BITS + 2
    PLAIN_HEAD_BYTES = 4

    # Size codes; one up to SHORT_VALUE_BYTES is the value's length
    GAP = 14  # the hash lacks this field of its template
    PREFIXED = 15  # the value is an item

    EXPIRY_BYTES = 8

    # The limits of a small hash with AS_HASHTABLE
    HASHTABLE_FIELDS_MAX = 32
    HASHTABLE_BYTES_MAX = 2048


cdef struct Place:  # of a field
    size_t position  # gaps count
    const char* name  # its item
    const char* start  # of its value, with any length prefix
    int code


cdef struct Draft:  # the names of a small hash that is being built
    Fingerprint fingerprint
    uint64_t[8] seen  # a bit for each name


cdef inline size_t position_count(const char* value) noexcept nogil:
    """The number of fields and gaps."""
    if head_of(value) & HAS_TEMPLATE:
        return template_of(value).count
    return (head_of(value) | <size_t> head_of(value + HEAD_BYTES) << 16) >> COUNT_SHIFT


cdef inline size_t _gaps_among(uint32_t codes) noexcept nogil:
    return <uint32_t> ((~codes & codes >> 1 & codes >> 2 & codes >> 3 & 0x11111111U) * 0x11111111U) >> 28


cdef inline size_t fields_before(const char* value, size_t position) noexcept nogil:
    cdef size_t at = 0, gaps = 0
    cdef uint32_t codes
    if not head_of(value) & HAS_TEMPLATE:
        return position
    while at + 8 <= position:
        memcpy(&codes, value + HEAD_BYTES + (at >> 1), 4)
        gaps += _gaps_among(codes)
        at += 8
    while at < position:
        gaps += code_at(value, at) == GAP
        at += 1
    return position - gaps


cdef inline size_t packed_count(const char* value) noexcept nogil:
    return fields_before(value, position_count(value))


cdef inline void set_head(char* value, size_t head) noexcept nogil:
    cdef uint16_t bits = <uint16_t> head
    memcpy(value, &bits, HEAD_BYTES)


cdef inline void set_plain_head(char* value, size_t count, int flags) noexcept nogil:
    set_head(value, count << COUNT_SHIFT | flags)
    set_head(value + HEAD_BYTES, count << COUNT_SHIFT >> 16)


cdef inline bint has_flag(const char* record, int flag) noexcept nogil:
    return head_of(value_of(record)) & flag != 0


cdef inline const char* values_end(const char* record) noexcept nogil:
    """The end of the last value. The expiry times, if any, start there."""
    cdef const char* value = value_of(record)
    cdef const char* end = value + value_bytes(record)
    return end - EXPIRY_BYTES * (packed_count(value) + 1) if head_of(value) & HAS_EXPIRIES else end


cdef inline int64_t expiry_at(const char* expiries, size_t position) noexcept nogil:
    cdef int64_t expire_at_ms
    memcpy(&expire_at_ms, expiries + EXPIRY_BYTES * position, EXPIRY_BYTES)
    return expire_at_ms


# Values of a hash with a template


cdef inline size_t values_offset(size_t count) noexcept nogil:
    return HEAD_BYTES + ((count + 1) >> 1)


cdef inline int code_at(const char* value, size_t position) noexcept nogil:
    return <unsigned char> value[HEAD_BYTES + (position >> 1)] >> 4 * (position & 1) & 15


cdef inline const char* read_value(const char* at, int code, const char** text, size_t* size) noexcept nogil:
    """Like `read_item`, for a value with this size code, which is not GAP."""
    if code == PREFIXED:
        return read_item(at, text, size)
    text[0], size[0] = at, code
    return at + code


cdef inline const char* skip_value(const char* at, int code) noexcept nogil:
    return at + code if code < GAP else at if code == GAP else skip_item(at)


# Lookups


cdef inline const char* find_name(
    const char* item, const char* end, bint has_values, const char* name, size_t size, size_t* position
) noexcept nogil:
    """The item of the field `name` before `end`, or NULL. Sets `position` to the field's index."""
    cdef size_t before = 0, found_size
    cdef const char* found
    cdef const char* behind
    if 0 < size < LONG_ITEM:
        while item < end:
            # Compare the last byte first: fields of one hash often share a prefix.
            if <unsigned char> item[0] == size and item[size] == name[size - 1] and are_equal(item + 1, name, size):
                position[0] = before
                return item
            item = skip_item(skip_item(item)) if has_values else skip_item(item)
            before += 1
        return NULL
    while item < end:
        behind = read_item(item, &found, &found_size)
        if found_size == size and memcmp(found, name, size) == 0:
            position[0] = before
            return item
        item = skip_item(behind) if has_values else behind
        before += 1
    return NULL


cdef inline bint locate(const char* record, const char* name, size_t size, Place* place) noexcept nogil:
    """Finds a field; False if it is missing."""
    return locate_name(record, name, size, place) and place.code != GAP


cdef inline bint locate_name(const char* record, const char* name, size_t size, Place* place) noexcept nogil:
    """Finds a field or its gap."""
    cdef const char* value = value_of(record)
    cdef const Template* shared
    cdef const char* at
    cdef size_t pair, position = 0
    cdef unsigned char codes
    if not head_of(value) & HAS_TEMPLATE:
        at = find_name(value + PLAIN_HEAD_BYTES, values_end(record), True, name, size, &position)
        if at == NULL:
            return False
        place[0] = Place(position, at, skip_item(at), PREFIXED)
        return True
    shared = template_of(value)
    name = find_name(names_of(shared), names_of(shared) + shared.size, False, name, size, &position)
    if name == NULL:
        return False
    at = value + values_offset(shared.count)
    for pair in range(position >> 1):
        codes = value[HEAD_BYTES + pair]
        if likely(codes < GAP << 4) and likely(codes & 15 < GAP):
            at += (codes & 15) + (codes >> 4)
        else:
            at = skip_value(skip_value(at, codes & 15), codes >> 4)
    codes = value[HEAD_BYTES + (position >> 1)]
    if position & 1:
        at = skip_value(at, codes & 15)
        codes >>= 4
    place[0] = Place(position, name, at, codes & 15)
    return True


# Building


cdef inline void begin_draft(Draft* draft) noexcept nogil:
    memset(draft, 0, sizeof(Draft))


cdef inline bint add_to_draft(Draft* draft, const char* value, const char* end, const char* name, size_t size) noexcept nogil:
    """Notes the next name of a plain hash that is written up to `end`; False if it is a duplicate."""
    cdef size_t position
    add_name(&draft.fingerprint, name, size)
    cdef uint64_t* word = &draft.seen[draft.fingerprint.last >> 61]
    cdef uint64_t bit = <uint64_t> 1 << (draft.fingerprint.last >> 55 & 63)
    if word[0] & bit:
        return find_name(value + PLAIN_HEAD_BYTES, end, True, name, size, &position) == NULL
    word[0] |= bit
    return True


cdef const Template* choose_template(char* value, Fingerprint fingerprint, uint64_t key_hash) noexcept nogil
cdef size_t write_shared(char* to, const Template* shared, const char* value, size_t size) noexcept nogil
cdef size_t plain_bytes(const char* record) noexcept nogil

cdef bint set_packed(Key* key, const char* name, size_t size, const char* text, size_t text_size, bint keeps_expiry) noexcept nogil
cdef bint remove_packed(Key* key, const char* name, size_t size) noexcept nogil
cdef void set_packed_expiry(Key* key, size_t position, int64_t expire_at_ms) noexcept nogil
