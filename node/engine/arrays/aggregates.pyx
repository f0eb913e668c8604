# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""AROP: aggregates the elements between two indices.

Redis computes with C's `long double` and prints 17 digits. If it could store a decimal as a double, it uses
that double, so 0.07 is 0.070000000000000007. It parses any other decimal from its text.

Source: the page of AROP; redis-server 8.8 for which texts are numbers.
"""

from libc.stdint cimport INT64_MAX, INT64_MIN, int64_t, uint64_t
from libc.stdio cimport snprintf
from libc.string cimport memcmp

from node.engine.arrays.cells cimport DIGITS_MAX, PLACES_MAX, is_number, is_scaled, number_of, places_of, read_cell
from node.engine.arrays.common cimport read_array, read_index
from node.engine.arrays.decimals cimport has_room_for_tag, is_decimal, is_kept_as_double
from node.engine.arrays.value cimport Walk, next_cells, next_element, open_walk
from node.engine.command cimport engine_handler
from node.engine.lists.runs cimport Item, read_text
from node.engine.core.long_doubles cimport parse_long_double
from node.engine.core.numbers cimport parse_integer
from node.engine.request cimport MISSING, FAILED, Key, Request

from node.engine.arrays.commands import OF_ARRAYS, READS
from node.registry.spec import READONLY, compiled

cdef enum:
    SUM = 0
    LEAST = 1
    GREATEST = 2
    ALL_BITS = 3
    ANY_BITS = 4
    ODD_BITS = 5
    EQUAL = 6
    USED = 7

    SAFE_BYTES = 6  # of a stored number, including its tag byte; the sum of a page of these is exact
    SAFE_PLACES = 2  # such a decimal misses the middle of two doubles by at least 1/50 of their distance
    EXACT_DIGITS = 18  # any integer with this many digits is exact, and so is ten to this power
    SHOWN_BYTES_MAX = 64

cdef long double EXACT_MAX = 2.0 ** 62
cdef long double[EXACT_DIGITS + 1] _powers
_powers[:] = [10**power for power in range(EXACT_DIGITS + 1)]
cdef double[PLACES_MAX + 1] _double_powers = [1, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6]


cdef struct Number:
    long double value
    int64_t integer
    bint is_integer


cdef inline bint _read_scaled(const Item* item, long double* value) noexcept nogil:
    """Finds the value of a SCALED item in Redis; False if only printing its double can tell.

    The double prints back the same, unless the decimal ends in a needless zero, or lies almost halfway to the next double.
    """
    cdef int64_t number = number_of(item)
    cdef size_t places = places_of(item)
    cdef double rounded = <double> number / _double_powers[places]
    if not has_room_for_tag(rounded) or (places > 1 and number % 10 == 0):
        value[0] = <long double> number / _double_powers[places]
        return True
    value[0] = rounded
    if places <= SAFE_PLACES:
        return True
    cdef long double exact = <long double> number / _double_powers[places]
    return <double> (exact + (exact - rounded) / 128) == rounded


cdef bint _parse_decimal(const char* text, size_t size, long double* value) noexcept nogil:
    """Parses a plain decimal with the same result as `strtold`, which takes several times as long."""
    cdef bint is_negative = text[0] == c"-"
    cdef size_t at, span = 0
    cdef int64_t number = 0
    if size - is_negative - 1 > EXACT_DIGITS or size - is_negative < 2:
        return parse_long_double(text, size, value)
    for at in range(is_negative, size):
        if text[at] == c".":
            span = size - at - 1
        else:
            number = number * 10 + text[at] - 48
    value[0] = <long double> number / _powers[span]
    if is_negative:
        value[0] = -value[0]
    return True


cdef bint _read_number(Item* item, Number* number) noexcept nogil:
    """Parses an element into `number`; False if it is not a number."""
    cdef char[DIGITS_MAX] digits
    cdef unsigned char first
    number.is_integer = True
    if is_number(item):
        number.integer = number_of(item)
        return True
    if is_scaled(item) and _read_scaled(item, &number.value):
        number.is_integer = False
        return True
    read_cell(item, digits)
    if parse_integer(item.text, item.size, &number.integer):
        return True
    number.is_integer = False
    first = item.text[0] if item.size else 0
    if first > 57 and (first | 0x20) != c"i":  # not a digit, a sign or infinity
        return False
    if not is_decimal(item):
        return parse_long_double(item.text, item.size, &number.value)
    if not _parse_decimal(item.text, item.size, &number.value):
        return False
    if is_kept_as_double(item, <double> number.value):  # rounding twice misses only odd doubles, which are not kept
        number.value = <double> number.value
    return True


cdef int _operation(Request request, int arg) noexcept nogil:
    """The operation named by argument `arg`; -1 if it is unknown."""
    if request.arg_is(arg, b"sum"):
        return SUM
    if request.arg_is(arg, b"min"):
        return LEAST
    if request.arg_is(arg, b"max"):
        return GREATEST
    if request.arg_is(arg, b"and"):
        return ALL_BITS
    if request.arg_is(arg, b"or"):
        return ANY_BITS
    if request.arg_is(arg, b"xor"):
        return ODD_BITS
    if request.arg_is(arg, b"match"):
        return EQUAL
    return USED if request.arg_is(arg, b"used") else -1


cdef int _reply_count(Request request, Walk* walk, int operation) noexcept nogil:
    """Replies with the number of elements; for MATCH, only those equal to the last argument."""
    cdef char[DIGITS_MAX] digits
    cdef int64_t count = 0
    cdef uint64_t index
    cdef Item item
    while next_element(walk, &index, &item):
        if operation == EQUAL:
            read_cell(&item, digits)
            count += item.size == request.sizes[5] and memcmp(item.text, request.argv[5], item.size) == 0
        else:
            count += 1
    return request.reply_integer(count)


cdef int _reply_bits(Request request, Walk* walk, int operation) noexcept nogil:
    """Replies with the bitwise AND, OR or XOR of all numbers, truncated to integers."""
    cdef int64_t bits = 0
    cdef uint64_t index
    cdef bint has_any = False
    cdef Number number
    cdef Item item
    while next_element(walk, &index, &item):
        if not _read_number(&item, &number):
            continue
        if not number.is_integer:
            if not <long double> INT64_MIN <= number.value <= <long double> INT64_MAX:
                continue
            number.integer = <int64_t> number.value
        if not has_any:
            bits, has_any = number.integer, True
        elif operation == ALL_BITS:
            bits &= number.integer
        elif operation == ANY_BITS:
            bits |= number.integer
        else:
            bits ^= number.integer
    return request.reply_integer(bits) if has_any else request.reply_null()


cdef inline bint _read_short(const Item* item, int64_t* number) noexcept nogil:
    """Parses a short integer that is stored as text; False for any other element."""
    cdef unsigned int digit
    cdef size_t at
    number[0] = 0
    for at in range(item.size):
        digit = <unsigned char> item.text[at] - 48
        if digit > 9:
            return False
        number[0] = number[0] * 10 + digit
    return item.size != 0 and (item.size == 1 or item.text[0] != c"0")


cdef void _add_integers(Walk* walk, long double* total) noexcept nogil:
    """Adds up the next integers of a forward walk. A fast path: most numeric arrays hold integers."""
    cdef const unsigned char* size = walk.cells.run.sizes + walk.nth
    cdef const unsigned char* end = size + walk.left
    cdef const char* at = walk.at
    cdef const char* next_at
    cdef int64_t some = 0, number
    cdef Item item
    while size < end:
        next_at = read_text(size[0], at, &item)
        if item.size > SAFE_BYTES:
            break
        if is_number(&item):
            number = number_of(&item)
        elif not _read_short(&item, &number):
            break
        some += number
        at = next_at
        size += 1
    if at != walk.at:  # adding nothing must not turn -0 into 0
        total[0] += some
    walk.at, walk.left = at, end - size
    walk.nth = size - walk.cells.run.sizes


cdef void _add_decimals(Walk* walk, long double* total) noexcept nogil:
    """Adds the next SCALED items of a forward walk, one at a time, because each sum is rounded."""
    cdef const unsigned char* size
    cdef const unsigned char* end
    cdef const char* at
    cdef const char* next_at
    cdef long double sum, value
    cdef Item item
    while walk.left or next_cells(walk):
        size, at, sum = walk.cells.run.sizes + walk.nth, walk.at, total[0]
        end = size + walk.left
        while size < end:
            next_at = read_text(size[0], at, &item)
            if not is_scaled(&item) or not _read_scaled(&item, &value):
                break
            sum += value
            at = next_at
            size += 1
        walk.at, walk.left, walk.nth, total[0] = at, end - size, size - walk.cells.run.sizes, sum
        if walk.left:
            return


cdef int _reply_number(Request request, Walk* walk, int operation) noexcept nogil:
    """Replies with the sum, minimum or maximum of all numbers."""
    cdef char[SHOWN_BYTES_MAX] shown
    cdef long double found = 0
    cdef uint64_t index
    cdef bint has_any = False
    cdef Number number
    cdef Item item
    while next_element(walk, &index, &item):
        if not _read_number(&item, &number):
            continue
        if number.is_integer:
            number.value = number.integer
        if not has_any:
            found, has_any = number.value, True
        elif operation == SUM:
            found += number.value
            if walk.is_back:
                continue
            if not number.is_integer:
                _add_decimals(walk, &found)
            elif -EXACT_MAX < found < EXACT_MAX and found == <int64_t> found:
                _add_integers(walk, &found)
        elif number.value < found if operation == LEAST else number.value > found:
            found = number.value
    if not has_any:
        return request.reply_null()
    if found != found:  # the sum of both infinities, whose sign depends on the processor
        return request.reply_bulk(b"nan", 3)
    return request.reply_bulk(shown, snprintf(shown, SHOWN_BYTES_MAX, b"%.17Lg", found))


cdef int arop(Request request) noexcept nogil:
    cdef Key key
    cdef Walk walk
    cdef uint64_t start, stop
    cdef int operation, found
    if not read_index(request, 2, &start) or not read_index(request, 3, &stop):
        return 0
    operation = _operation(request, 4)
    if operation < 0:
        return request.reply_error(b"ERR unknown operation")
    if operation == EQUAL and request.argc != 6:
        return request.reply_error(b"ERR MATCH requires a value argument")
    if operation != EQUAL and request.argc != 5:
        return request.reply_error(b"ERR wrong number of arguments for 'arop' command")
    found = read_array(request, &key, 1)
    if found == FAILED:
        return 0
    if found == MISSING:
        return request.reply_integer(0) if operation >= EQUAL else request.reply_null()
    open_walk(&walk, key.record, start, stop)
    if operation >= EQUAL:
        return _reply_count(request, &walk, operation)
    if operation >= ALL_BITS:
        return _reply_bits(request, &walk, operation)
    return _reply_number(request, &walk, operation)


compiled(
    engine_handler(arop), b"AROP",
    "Aggregates the elements between two indices: the sum, minimum, maximum or a bitwise combination of the numbers, "
    "or a count of all elements or of those equal to a value.",
    arity=-5, flags=READONLY, keys=READS, complexity="O(M), M: elements in the range", **OF_ARRAYS,
)
