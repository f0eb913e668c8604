# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Arrays in RDB files, as Redis 8.8 writes them.

    count       of elements
    cursor      1 followed by the index of the last insert, or 0
    elements    in order, each an index, a code and a value. NUMBER and DECIMAL are 8 bytes, little-endian.
                The others are strings, which Redis stores separately (LONG_TEXT) or inline (SHORT_TEXT)

Source: payloads that redis-server 8.8 dumped.
"""

from libc.stdint cimport int64_t, uint64_t
from libc.string cimport memcpy, memset

from node.engine.files.listpacks cimport Text
from node.engine.arrays.cells cimport DIGITS_MAX, Args, read_cell
from node.engine.arrays.decimals cimport is_saved_as_double, write_decimal
from node.engine.arrays.value cimport (
    NO_INDEX, SMALL_ARRAY, SMALL_CAPACITY, BigArray, Walk, array_count, array_cursor, array_type, new_array, next_element, open_walk,
    put_args, small_value,
)
from node.engine.core.buffer cimport Buffer, append, close
from node.engine.core.doubles cimport DOUBLE_BYTES_MAX
from node.engine.files.reading cimport (
    Input, read_length, read_string, reply_error, skip_bytes, skip_strings,
)
from node.engine.files.steps cimport ends_step, save_string
from node.engine.files.writing cimport write_length
from node.engine.core.limits cimport Limits
from node.engine.lists.runs cimport Item
from node.engine.core.numbers cimport parse_integer, write_integer
from node.engine.core.records cimport VALUE
from node.engine.core.values cimport Loaded, Saving, register_code, release

cdef enum:
    ARRAY = 28

    LONG_TEXT = 0
    NUMBER = 1
    DECIMAL = 2
    SHORT_TEXT = 3

    NUMBER_BYTES = 8
    SHORT_TEXT_MAX = 7
    NUMBER_BITS = 61  # of a NUMBER, without its sign


# Saving


cdef void _save_element(Saving* to, Item* item) noexcept nogil:
    cdef Buffer* out = &to.out
    cdef char[DIGITS_MAX] digits
    cdef int64_t number
    cdef double decimal
    read_cell(item, digits)
    if parse_integer(item.text, item.size, &number) and -1 <= number >> NUMBER_BITS <= 0:
        write_length(out, NUMBER)
        append(out, &number, NUMBER_BYTES)
    elif is_saved_as_double(item, &decimal):
        write_length(out, DECIMAL)
        append(out, &decimal, NUMBER_BYTES)
    else:
        write_length(out, SHORT_TEXT if item.size <= SHORT_TEXT_MAX else LONG_TEXT)
        save_string(to, item.text, item.size)


cdef int _save(const char* record, Saving* to) noexcept nogil:
    cdef Buffer* out = &to.out
    cdef uint64_t index, cursor = array_cursor(record)
    cdef Walk walk
    cdef Item item
    if not to.goes_on:
        write_length(out, array_count(record))
        write_length(out, cursor != NO_INDEX)
        if cursor != NO_INDEX:
            write_length(out, cursor)
    open_walk(&walk, record, to.position, NO_INDEX)
    while next_element(&walk, &index, &item):
        if ends_step(to):
            to.position = index
            break
        write_length(out, index)
        _save_element(to, &item)
    return ARRAY


# Loading


cdef bint _read_head(Input* data, uint64_t* count, uint64_t* cursor) noexcept nogil:
    cdef uint64_t has_cursor
    cursor[0] = NO_INDEX
    if not read_length(data, count) or not read_length(data, &has_cursor):
        return False
    if has_cursor and not read_length(data, cursor):
        return False
    return count[0] > 0 or reply_error(data, b"an array without elements")


cdef bint _is_complete(Input data, uint64_t count, Input* outcome) noexcept nogil:
    """Whether all elements have arrived and look valid, as far as can be checked without decoding them."""
    cdef uint64_t index, code = 0
    cdef bint is_fine = True
    while is_fine and count:
        is_fine = read_length(&data, &index) and read_length(&data, &code)
        if is_fine and index == NO_INDEX:
            is_fine = reply_error(&data, b"an array index out of range")
        elif is_fine and code > SHORT_TEXT:
            is_fine = reply_error(&data, b"an array element of unknown type")
        elif is_fine:
            is_fine = skip_bytes(&data, 1, NUMBER_BYTES) if code in (NUMBER, DECIMAL) else skip_strings(&data, 1)
        count -= 1
    outcome.missing, outcome.wrong = data.missing, data.wrong
    return is_fine


cdef bint _read_element(Input* data, Buffer* capacity, uint64_t* index, Text* text, char* digits) noexcept nogil:
    cdef uint64_t code
    cdef int64_t number
    cdef double decimal
    if not read_length(data, index) or not read_length(data, &code):
        return False
    if code != NUMBER and code != DECIMAL:
        return read_string(data, capacity, text)
    text.start = digits
    if code == NUMBER:
        memcpy(&number, data.at, NUMBER_BYTES)
        text.size = write_integer(digits, number)
    else:
        memcpy(&decimal, data.at, NUMBER_BYTES)
        text.size = write_decimal(digits, decimal)
    data.at += NUMBER_BYTES
    return True


cdef bint _load(Input* data, int code, const Limits* limits, Loaded* value) noexcept nogil:
    cdef char[DOUBLE_BYTES_MAX + 2] digits
    cdef char[SMALL_CAPACITY] small
    cdef uint64_t count, cursor, index
    cdef BigArray* big
    cdef Buffer capacity
    cdef Args arg
    cdef Text text
    cdef size_t size
    if not _read_head(data, &count, &cursor) or not _is_complete(data[0], count, data):
        return False
    memset(&capacity, 0, sizeof(capacity))
    big = new_array(limits)
    big.cursor = cursor
    arg.texts, arg.sizes, arg.count = &text.start, &text.size, 1
    while count and _read_element(data, &capacity, &index, &text, digits):
        put_args(big, limits, index, arg)
        count -= 1
    close(&capacity)
    size = 0 if count else small_value(big, 1, small)
    if size:
        value.kind = SMALL_ARRAY
        append(&value.bytes, small, size)
    elif not count:
        value.kind = VALUE
        append(&value.bytes, &big, sizeof(big))
    if size or count:
        release(&big.head)
    return not count


array_type.save = _save
register_code(ARRAY, _load)
