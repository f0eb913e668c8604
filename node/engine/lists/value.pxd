"""Lists as values: see value.pyx."""

from libc.stdint cimport int64_t, uint16_t
from libc.string cimport memcpy

from node.engine.core.buffer cimport Buffer
from node.engine.core.limits cimport Limits
from node.engine.lists.chunks cimport BigList, chunks_of, run_in
from node.engine.lists.runs cimport Item, Run, read_before, read_text
from node.engine.core.records cimport KIND, PACKED, TYPE, big_value, is_big, value_bytes, value_of
from node.engine.request cimport Key
from node.engine.core.values cimport Type

cdef enum:
    SMALL_LIST = PACKED  # kind and type bits of a record with a small list
    COUNT_BYTES = 2
    HAS_SPARE = 0x8000  # in the count
    SPARE_BYTES = 2
    SMALL_BYTES_MAX = 4080

    UNKNOWN = -1


cdef struct Cursor:  # iterates over strings, forwards or backwards
    const BigList* big  # NULL for a small list
    Py_ssize_t chunk
    Run run
    size_t position  # index in the run: of the next string forwards, one past the next backwards
    const char* at  # where the string at `position` starts
    size_t left


cdef struct Span:  # a range of indices; `stop` is exclusive
    Py_ssize_t start, stop


cdef Type list_type


cdef inline bint is_list(const char* record) noexcept nogil:
    return record[0] & (KIND | TYPE) == SMALL_LIST or (is_big(record) and big_value(record).type == &list_type)


cdef inline BigList* big_list(const char* record) noexcept nogil:
    return <BigList*> big_value(record)


cdef inline Run small_run(const char* record) noexcept nogil:
    """All strings of a small list."""
    cdef Run run
    cdef uint16_t count, spare
    cdef const char* end = value_of(record) + value_bytes(record) - COUNT_BYTES
    memcpy(&count, end, COUNT_BYTES)
    if count & HAS_SPARE:
        memcpy(&spare, end - SPARE_BYTES, SPARE_BYTES)
        count ^= HAS_SPARE
        end -= SPARE_BYTES + spare
    run.count, run.start, run.end = count, value_of(record), end - count
    run.sizes = <const unsigned char*> run.end
    return run


cdef inline Py_ssize_t list_length(const char* record) noexcept nogil:
    return big_list(record).count if is_big(record) else small_run(record).count


cdef inline bint next_item(Cursor* cursor, Item* item) noexcept nogil:
    """Reads the next string and advances the cursor; False at the end."""
    if not cursor.left:
        return False
    if cursor.position == cursor.run.count:
        cursor.chunk += 1
        cursor.run = run_in(chunks_of(cursor.big) + cursor.chunk)
        cursor.position, cursor.at = 0, cursor.run.start
    cursor.at = read_text(cursor.run.sizes[cursor.position], cursor.at, item)
    cursor.position += 1
    cursor.left -= 1
    return True


cdef inline bint item_before(Cursor* cursor, Item* item) noexcept nogil:
    """Reads the previous string and moves the cursor back; False after `left` strings."""
    if not cursor.left:
        return False
    if not cursor.position:
        cursor.chunk -= 1
        cursor.run = run_in(chunks_of(cursor.big) + cursor.chunk)
        cursor.position, cursor.at = cursor.run.count, cursor.run.end
    cursor.position -= 1
    cursor.at = read_before(&cursor.run, cursor.position, cursor.at, item)
    cursor.left -= 1
    return True


cdef void open_cursor(Cursor* cursor, const char* record, Py_ssize_t index, size_t left) noexcept nogil
cdef Span index_span(const char* record, int64_t first, int64_t last) noexcept nogil

cdef void push_items(
    Key* key, const Limits* limits, const char** argv, const size_t* sizes, int count, bint left
) noexcept nogil
cdef size_t write_new(
    char* to, size_t capacity, const Limits* limits, const char** argv, const size_t* sizes, int count, bint left
) noexcept nogil
cdef void shrink(Key* key, const Limits* limits) noexcept nogil
cdef void drop_ends(Key* key, const Limits* limits, Py_ssize_t left, Py_ssize_t right) noexcept nogil
cdef void set_item(Key* key, const Limits* limits, Py_ssize_t index, const Item* item) noexcept nogil
cdef bint insert_item(Key* key, const Limits* limits, const Item* pivot, const Item* item, bint behind) noexcept nogil
cdef size_t remove_items(Key* key, const Limits* limits, const Item* unwanted, size_t limit, bint from_end) noexcept nogil

cdef BigList* new_list(int64_t depth) noexcept nogil
cdef int64_t packed_bytes(const BigList* big) noexcept nogil
cdef int finish_list(BigList* big, const Limits* limits, Buffer* to) noexcept nogil
