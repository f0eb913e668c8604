"""Sorted sets as values: see value.pyx."""

from libc.stdint cimport int16_t, int32_t, int64_t, uint32_t
from libc.string cimport memcmp, memcpy

from node.engine.core.buffer cimport Buffer
from node.engine.core.items cimport read_item
from node.engine.core.limits cimport Limits
from node.engine.core.records cimport KIND, PACKED, TYPE, big_value, is_big, value_bytes, value_of
from node.engine.request cimport Key
from node.engine.core.table cimport Table
from node.engine.core.values cimport Type, Value
from node.engine.core.ranking cimport Position, Ranking, entry_in, move_on
from node.engine.core.records cimport key_bytes, key_of

cdef enum:
    SMALL_ZSET = PACKED | TYPE  # kind and type of a record that holds a small set

    SAME = 0  # results of `set_score`
    ADDED = 1
    CHANGED = 2

    COUNT_BYTES = 4
    WIDTH_BYTES = 1


cdef struct BigZset:
    Value head
    Table table  # members to scores
    Ranking ranking


cdef struct Member:
    const char* text
    size_t size
    double score


cdef struct Span:  # a range of ranks; `stop` is exclusive
    Py_ssize_t start, stop


cdef struct Cursor:  # iterates over members in order
    const Ranking* ranking  # NULL for a small set
    Position position
    const char* item
    const char* scores
    int width
    Py_ssize_t left


cdef struct ScoreRange:
    double low, high
    bint low_open, high_open  # whether that bound is exclusive


cdef struct LexRange:
    const char* low  # NULL: there is no bound
    const char* high
    size_t low_size, high_size
    bint low_open, high_open
    bint is_empty


cdef Type zset_type


cdef inline bint is_zset(const char* record) noexcept nogil:
    return record[0] & (KIND | TYPE) == SMALL_ZSET or (is_big(record) and big_value(record).type == &zset_type)


cdef inline BigZset* big_zset(const char* record) noexcept nogil:
    return <BigZset*> big_value(record)


# Small sets


cdef inline uint32_t small_count(const char* record) noexcept nogil:
    cdef uint32_t count
    memcpy(&count, value_of(record), COUNT_BYTES)
    return count


cdef inline const char* first_item(const char* record) noexcept nogil:
    return value_of(record) + COUNT_BYTES


cdef inline int score_width(const char* record) noexcept nogil:
    """How many bytes each score has."""
    return value_of(record)[value_bytes(record) - WIDTH_BYTES]


cdef inline char* scores_of(const char* record) noexcept nogil:
    """The start of the scores, which is also the end of the members."""
    return value_of(record) + value_bytes(record) - WIDTH_BYTES - score_width(record) * <size_t> small_count(record)


cdef inline double score_in(const char* scores, int width, size_t rank) noexcept nogil:
    """Reads a score from an unaligned array: integers if `width` is 2 or 4, doubles if it is 8."""
    cdef double score
    cdef int16_t short_one
    cdef int32_t middle
    if width == 2:
        memcpy(&short_one, scores + 2 * rank, 2)
        return short_one
    if width == 4:
        memcpy(&middle, scores + 4 * rank, 4)
        return middle
    memcpy(&score, scores + 8 * rank, 8)
    return score


cdef inline int width_for(double score) noexcept nogil:
    """The bytes needed to store a score."""
    if -0x8000 <= score <= 0x7FFF and score == <int16_t> score:
        return 2
    return 4 if -0x80000000ll <= score <= 0x7FFFFFFFll and score == <int32_t> score else 8


cdef inline void put_score(char* to, int width, double score) noexcept nogil:
    cdef int32_t number
    if width == 8:
        memcpy(to, &score, 8)
    else:
        number = <int32_t> score
        memcpy(to, &number, width)  # little-endian


# Any set


cdef inline Py_ssize_t zset_length(const char* record) noexcept nogil:
    return big_zset(record).ranking.count if is_big(record) else small_count(record)


cdef inline int compare_members(const Member* one, const Member* other) noexcept nogil:
    """Negative if `one` sorts first, positive if `other` does; 0 for equal names, whatever the scores."""
    cdef int order
    if one.size == other.size and memcmp(one.text, other.text, one.size) == 0:
        return 0
    if one.score != other.score:
        return -1 if one.score < other.score else 1
    order = memcmp(one.text, other.text, min(one.size, other.size))
    return order if order else (1 if one.size > other.size else -1)


cdef inline bint next_member(Cursor* cursor, Member* member) noexcept nogil:
    """Reads the next member and advances the cursor; False at the end."""
    if not cursor.left:
        return False
    cursor.left -= 1
    if cursor.ranking != NULL:
        entry = entry_in(cursor.ranking, &cursor.position)
        member.text, member.size, member.score = key_of(entry.record), key_bytes(entry.record), entry.score
        move_on(cursor.ranking, &cursor.position)
    else:
        cursor.item = read_item(cursor.item, &member.text, &member.size)
        member.score = score_in(cursor.scores, cursor.width, 0)
        cursor.scores += cursor.width
    return True


cdef void open_cursor(Cursor* cursor, const char* record, Py_ssize_t start, Py_ssize_t stop) noexcept nogil
cdef bint find_score(const char* record, const char* text, size_t size, double* score) noexcept nogil
cdef Py_ssize_t find_rank(const char* record, const char* text, size_t size, double* score) noexcept nogil
cdef Span rank_span(const char* record, int64_t first, int64_t last, bint reverse) noexcept nogil
cdef Span score_span(const char* record, const ScoreRange* scores) noexcept nogil
cdef Span lex_span(const char* record, const LexRange* members) noexcept nogil
cdef void random_member(const char* record, Member* member, size_t rank) noexcept nogil

cdef int set_score(Key* key, const Limits* limits, const char* text, size_t size, double score) noexcept nogil
cdef bint remove_member(Key* key, const char* text, size_t size) noexcept nogil
cdef void remove_span(Key* key, Span span) noexcept nogil
cdef void make_big(Key* key) noexcept nogil

cdef size_t write_small(char* to, const Member* members, size_t count) noexcept nogil

cdef BigZset* new_zset() noexcept nogil
cdef void order_all(BigZset* zset) noexcept nogil
cdef int finish_zset(BigZset* zset, const Limits* limits, Buffer* to) noexcept nogil
