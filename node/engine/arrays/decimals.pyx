# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Decides which decimals Redis stores as doubles. That affects AROP's results and the format in files.

Redis stores a double if it prints back as the same text. It prints with Grisu2, which does not always find the
shortest text as `write_double` does: 90.325488 becomes 90.32548800000001.

Source: Florian Loitsch, "Printing Floating-Point Numbers Quickly and Accurately with Integers"; replies of redis-server 8.8.
"""

from libc.math cimport fabs, frexp
from libc.string cimport memcmp

from node.engine.core.doubles cimport DOUBLE_BYTES_MAX, parse_double, write_double
from node.engine.core.numbers cimport is_integral

cdef extern from *:
    ctypedef unsigned long long uint128_t "unsigned __int128"

cdef enum:
    HALF_GAP = 1 << 10  # between two doubles, when they are widened to 64 bits
    POINT_MAX = 60  # bits after the binary point, so that multiplying by ten cannot overflow
    PLAIN_PLACES_MAX = 6  # with more, only numbers from 0.001 to 10,000 are printed without an exponent


cdef struct Decimal:
    uint64_t digits
    int places


cdef struct Scale:  # ten to the power of `places` is about `factor` times two to the power of (`bits` - 64)
    uint64_t factor
    int places, bits


cdef Scale[4] _scales = [
    Scale(0x8CBCCC096F5088CCULL, -12, -39), Scale(0xD1B71758E219652CULL, -4, -13),
    Scale(0x9C40000000000000ULL, 4, 14), Scale(0xE8D4A51000000000ULL, 12, 40),
]


cdef inline uint64_t _scaled(uint64_t number, const Scale* scale) noexcept nogil:
    return <uint64_t> ((<uint128_t> number * scale.factor + (<uint64_t> 1 << 63)) >> 64)


cdef Decimal _grisu(double value) noexcept nogil:
    """The digits that Redis prints for a number from 1e-6 to 2^52."""
    cdef int exponent
    cdef uint64_t fraction = <uint64_t> (frexp(value, &exponent) * 2.0 ** 64)
    cdef const Scale* scale = _scales
    while 64 - exponent - scale.bits > POINT_MAX:
        scale += 1
    # Any number up to `width` below `upper` parses as the value, which is `distance` below it.
    cdef uint64_t upper = _scaled(fraction + HALF_GAP, scale) - 1
    cdef uint64_t width = upper - _scaled(fraction - (HALF_GAP if fraction << 1 else HALF_GAP // 2), scale) - 1
    cdef uint64_t distance = upper - _scaled(fraction, scale)
    cdef int point = 64 - exponent - scale.bits
    cdef uint64_t unit = <uint64_t> 1 << point, rest = upper & (unit - 1)
    cdef Decimal found = Decimal(upper >> point, scale.places)
    while rest > width or (rest == width and found.places > scale.places):
        rest, width, distance = 10 * rest, 10 * width, 10 * distance
        found = Decimal(10 * found.digits + (rest >> point), found.places + 1)
        rest &= unit - 1
    while rest + unit // 2 < distance and rest + unit <= width:
        found.digits -= 1
        rest += unit
    while found.digits % 10 == 0:
        found = Decimal(found.digits // 10, found.places - 1)
    return found


cdef bint is_decimal(const Item* text) noexcept nogil:
    """Whether the text consists of an optional minus sign, digits and exactly one point."""
    cdef size_t at, points = 0
    for at in range(text.size != 0 and text.text[0] == c"-", text.size):
        if text.text[at] == c".":
            points += 1
        elif not 48 <= text.text[at] <= 57:
            return False
    return points == 1


cdef bint _spells(const Item* text, Decimal number) noexcept nogil:
    """Whether a decimal has exactly these digits and places, whatever its sign."""
    cdef size_t at = text.size, first = text.text[0] == c"-"
    while number.digits or number.places >= -1:
        if at == first:
            return False
        at -= 1
        if text.text[at] != (<char> (48 + number.digits % 10) if number.places else c"."):
            return False
        if number.places:
            number.digits //= 10
        number.places -= 1
    return at == first


cdef bint is_kept_as_double(const Item* text, double value) noexcept nogil:
    """Whether Redis stores this decimal as the double `value`."""
    if not has_room_for_tag(value):
        return False
    if is_integral(value):
        return _is_loaded_from(text, value)
    value = fabs(value)
    if not 1e-6 <= value < 2.0 ** 52:
        return False
    cdef Decimal printed = _grisu(value)
    return (printed.places <= PLAIN_PLACES_MAX or 1e-3 <= value < 1e4) and _spells(text, printed)


cdef bint is_saved_as_double(const Item* text, double* value) noexcept nogil:
    """Parses an element; True if both Redis and Shoal load the double as the same text."""
    if not (is_decimal(text) and parse_double(text.text, text.size, value)):
        return False
    return is_kept_as_double(text, value[0]) and _is_loaded_from(text, value[0])


cdef bint _is_loaded_from(const Item* text, double value) noexcept nogil:
    cdef char[DOUBLE_BYTES_MAX + 2] shown
    return write_decimal(shown, value) == text.size and memcmp(shown, text.text, text.size) == 0


cdef size_t write_decimal(char* text, double value) noexcept nogil:
    """Formats a double from a file; a whole number gets ".0". Files of earlier releases need the shortest text."""
    cdef size_t size = write_double(text, value)
    if is_integral(value):
        memcpy(text + size, b".0", 2)
        size += 2
    return size
