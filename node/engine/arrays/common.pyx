# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Helpers shared by the array commands: key lookup, parsing indices, replying with indices and elements."""

from libc.stdint cimport UINT64_MAX, int64_t

from node.engine.arrays.cells cimport DIGITS_MAX, HEAD_BYTES, NO_CELLS, is_number, is_plain, number_of, read_cell
from node.engine.arrays.value cimport SMALL_ARRAY, Walk, is_array, next_element, open_walk
from node.engine.core.numbers cimport parse_integer
from node.engine.request cimport MISSING, of_type
from node.engine.streams.ids cimport write_unsigned


# Keys


cdef int read_array(Request request, Key* key, int arg) noexcept nogil:
    """Looks up the key in argument `arg` for reading: FOUND, MISSING, or FAILED if it is not an array."""
    request.read(key, arg)
    return of_type(request, key, is_array)


cdef int find_array(Request request, Key* key, int arg) noexcept nogil:
    """Like `read_array`, but for writing: counts neither a hit nor a miss."""
    request.find(key, arg)
    return of_type(request, key, is_array)


cdef int make_array(Request request, Key* key, int arg) noexcept nogil:
    """Like `find_array`, but creates an empty array if the key is missing. The caller must then fill it."""
    cdef int found = find_array(request, key, arg)
    if found == MISSING:
        request.put(key, SMALL_ARRAY, NO_CELLS, HEAD_BYTES)
    return found


# Indices


cdef bint parse_index(Request request, int arg, uint64_t* index) noexcept nogil:
    """Parses a 64-bit number like C's `strtoull`: allows leading blanks and a sign, stops at a zero byte."""
    cdef const char* text = request.argv[arg]
    cdef const char* end = text + request.sizes[arg]
    cdef int64_t number
    cdef int digit
    cdef bint is_negative
    if parse_integer(text, request.sizes[arg], &number):
        index[0] = <uint64_t> number
        return number >= 0
    while text < end and (text[0] == c" " or 9 <= text[0] <= 13):
        text += 1
    is_negative = text < end and text[0] == c"-"
    if text < end and (is_negative or text[0] == c"+"):
        text += 1
    if text == end or not text[0]:
        return False
    index[0] = 0
    while text < end and text[0]:
        digit = <unsigned char> text[0] - 48
        if not 0 <= digit <= 9 or index[0] > (UINT64_MAX - digit) // 10:
            return False
        index[0] = index[0] * 10 + digit
        text += 1
    if is_negative:
        index[0] = 0 - index[0]
    return True


cdef bint read_index(Request request, int arg, uint64_t* index) noexcept nogil:
    """Parses an element index; refuses the request and returns False if it is invalid."""
    if parse_index(request, arg, index) and index[0] != UINT64_MAX:
        return True
    request.reply_error(b"ERR invalid array index")
    return False


cdef bint read_limit(Request request, int arg, uint64_t* limit) noexcept nogil:
    """Parses the value of LIMIT; refuses the request and returns False if it is invalid."""
    cdef int64_t number
    if not request.integer(arg, &number):
        return False
    if number <= 0:
        request.reply_error(b"ERR LIMIT must be positive")
        return False
    limit[0] = <uint64_t> number
    return True


cdef int reply_index(Request request, uint64_t index) noexcept nogil:
    """Replies with an index. One too large for an integer is sent as a big number (a string in RESP2)."""
    cdef char[DIGITS_MAX] digits
    cdef int size
    if <int64_t> index >= 0:
        return request.reply_integer(<int64_t> index)
    size = write_unsigned(digits, index)
    if request.version == 2:
        return request.reply_bulk(digits, size)
    request.reply(b"(", 1)
    request.reply(digits, size)
    return request.reply(b"\r\n", 2)


# Elements


cdef int reply_element(Request request, const Item* item) noexcept nogil:
    """Decodes an item and replies with its string."""
    cdef char[DIGITS_MAX] digits
    cdef Item text = item[0]
    if is_plain(item):
        return request.reply_bulk(item.text, item.size)
    if is_number(item):
        return request.reply_integer_bulk(number_of(item))
    read_cell(&text, digits)
    return request.reply_bulk(text.text, text.size)


cdef void reply_positions(Request request, const char* record, uint64_t start, uint64_t stop) noexcept nogil:
    """Replies with the element at each index from `start` to `stop`, backwards if `start` is greater.

    Gaps are null. If `record` is NULL, all positions are null.
    """
    cdef uint64_t index, at = start
    cdef Walk walk
    cdef Item item
    if record != NULL:
        open_walk(&walk, record, start, stop)
        while next_element(&walk, &index, &item):
            while at != index:
                request.reply_null()
                at += -1 if walk.is_back else 1
            reply_element(request, &item)
            if at == stop:
                return
            at += -1 if walk.is_back else 1
    while at != stop:
        request.reply_null()
        at += -1 if start > stop else 1
    request.reply_null()
