"""Sets as values: see value.pyx."""

from libc.stdint cimport int16_t, int32_t, int64_t, uint32_t, uint64_t
from libc.string cimport memcpy

from node.engine.core.buffer cimport Buffer
from node.engine.core.items cimport read_item
from node.engine.core.limits cimport Limits
from node.engine.core.numbers cimport write_integer
from node.engine.core.records cimport (
    INTS, KIND, PACKED, TYPE, big_value, is_big, key_bytes, key_of, value_bytes, value_of,
)
from node.engine.request cimport Key
from node.engine.core.table cimport Table, following
from node.engine.core.values cimport Type, Value

cdef enum:
    PACKED_SET = PACKED | 128  # kind and type bits of a record with a small set of strings

    COUNT_BYTES = 4
    DIGITS_MAX = 20


cdef struct BigSet:
    Value head
    Table table  # members, which have no value


cdef struct Member:
    const char* text  # NULL: the member is `number`
    size_t size
    int64_t number
    uint64_t hashed  # the text's `hash_of`; 0: not computed yet


cdef struct Cursor:  # iterates over members
    size_t left
    const char* item  # the next member of a small set
    int width  # bytes per integer; 0: the members are strings
    const Table* table  # NULL for a small set
    size_t bucket, position


cdef struct Draft:  # builds a set from distinct members; all zeros: empty
    Buffer items  # starts with space for their count
    int64_t count, longest
    bint has_args  # some member is not an integer
    BigSet* big  # holds all members once they are too many or too long


cdef Type set_type


cdef inline bint has_ints(const char* record) noexcept nogil:
    """Whether it is a small set of integers."""
    return record[0] & KIND == INTS


cdef inline bint is_set(const char* record) noexcept nogil:
    return record[0] & (KIND | TYPE) == PACKED_SET or has_ints(record) or (
        is_big(record) and big_value(record).type == &set_type
    )


cdef inline BigSet* big_set(const char* record) noexcept nogil:
    return <BigSet*> big_value(record)


# Small sets of strings


cdef inline uint32_t small_count(const char* record) noexcept nogil:
    cdef uint32_t count
    memcpy(&count, value_of(record), COUNT_BYTES)
    return count


cdef inline const char* first_item(const char* record) noexcept nogil:
    return value_of(record) + COUNT_BYTES


cdef inline const char* items_end(const char* record) noexcept nogil:
    return value_of(record) + value_bytes(record)


# Small sets of integers


cdef inline int width_of(const char* record) noexcept nogil:
    """The bytes per integer."""
    return 2 << ((record[0] & TYPE) >> 6)


cdef inline int ints_kind(int width) noexcept nogil:
    """The kind and type bits of a record with integers of `width` bytes."""
    return INTS | (width >> 2) << 6


cdef inline int width_for(int64_t number) noexcept nogil:
    """The bytes needed for this number."""
    return 2 if -0x8000 <= number <= 0x7FFF else 4 if -0x80000000ll <= number <= 0x7FFFFFFFll else 8


cdef inline int64_t integer_in(const char* numbers, int width, size_t index) noexcept nogil:
    """Reads from an unaligned array of integers of `width` bytes."""
    cdef int16_t short_one
    cdef int32_t middle
    cdef int64_t number
    if width == 2:
        memcpy(&short_one, numbers + 2 * index, 2)
        return short_one
    if width == 4:
        memcpy(&middle, numbers + 4 * index, 4)
        return middle
    memcpy(&number, numbers + 8 * index, 8)
    return number


# Any set


cdef inline size_t set_length(const char* record) noexcept nogil:
    if is_big(record):
        return big_set(record).table.count
    return value_bytes(record) // width_of(record) if has_ints(record) else small_count(record)


cdef inline void spell(Member* member, char* digits) noexcept nogil:
    """Formats an integer member into `digits` and makes that its text."""
    if member.text == NULL:
        member.text, member.size = digits, write_integer(digits, member.number)


cdef inline bint next_member(Cursor* cursor, Member* member) noexcept nogil:
    """Reads the next member and advances the cursor; False at the end."""
    cdef const char* record
    if not cursor.left:
        return False
    cursor.left -= 1
    member.hashed = member.number = 0
    if cursor.table != NULL:
        record = following(cursor.table, &cursor.bucket, &cursor.position)
        member.text, member.size = key_of(record), key_bytes(record)
    elif cursor.width:
        member.text, member.number = NULL, integer_in(cursor.item, cursor.width, 0)
        cursor.item += cursor.width
    else:
        cursor.item = read_item(cursor.item, &member.text, &member.size)
    return True


cdef void open_cursor(Cursor* cursor, const char* record) noexcept nogil
cdef void prefetch_members(const char* record, Member* members, int count) noexcept nogil
cdef bint has_member(const char* record, const Member* member) noexcept nogil
cdef void random_member(const char* record, Member* member, uint64_t* random) noexcept nogil

cdef bint add_member(Key* key, const Limits* limits, const Member* member) noexcept nogil
cdef bint remove_member(Key* key, const Member* member) noexcept nogil
cdef void become(Key* key, int kind, const void* value, size_t size) noexcept nogil
cdef void expect_members(Key* key, const Limits* limits, int64_t count) noexcept nogil

cdef BigSet* new_set() noexcept nogil
cdef void draft_member(Draft* draft, const Limits* limits, const Member* member) noexcept nogil
cdef int finish_draft(Draft* draft, const Limits* limits, const void** value, size_t* size) noexcept nogil
cdef void close_draft(Draft* draft) noexcept nogil
