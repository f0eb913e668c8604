# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Parses doubles as clients write them, and formats them as Redis 7.2 does.

Nearly all inputs are short decimals, such as prices and times. An integer below 2^53 divided by a power of
ten up to 10^22 is rounded only once, so these are parsed without the C library. It parses all others.
"""

from libc.errno cimport ERANGE, errno
from libc.math cimport isinf, isnan, signbit
from libc.stdint cimport int64_t, uint64_t
from libc.stdlib cimport strtod
from libc.string cimport memcpy, memset

from node.engine.core.numbers cimport write_integer

cdef extern from *:
    """
    typedef struct { uint64_t high, low; } shoal_wide;

    static inline uint64_t shoal_scaled(shoal_wide ten, uint64_t number, int shift) {
        unsigned __int128 high = (unsigned __int128)ten.high * (number << shift);
        high += (unsigned __int128)ten.low * (number << shift) >> 64;
        return (uint64_t)(high >> 64) | ((uint64_t)high > 1);
    }
    """
    ctypedef struct shoal_wide:
        uint64_t high, low
    uint64_t shoal_scaled(shoal_wide ten, uint64_t number, int shift) noexcept nogil  # the product without its lowest 128 bits

cdef enum:
    EXACT_DIGITS = 15  # a double holds any integer of this many digits exactly
    POWERS = 23
    FRACTION_BITS = 52  # of a double
    EXPONENT_OF_ONE = 1023
    TENS_MIN = -292
    TENS = 617  # number of powers of ten, starting at TENS_MIN
    DIGITS_MAX = 17
    PLAIN_DECIMALS = 6
    COPIED_BYTES = 1024  # a longer text is condensed
    KEPT_DIGITS = 800  # the midpoint of two doubles has at most 768
    KEPT_REST_BYTES = 16  # more than "infinity"

cdef double INTEGER_MAX = 4611686018427387904.0  # 2^62
cdef int64_t EXPONENT_MAX = 1LL << 48  # no text has enough digits to make up for it
cdef double[POWERS] _powers
cdef int _power
_powers[0] = 1
for _power in range(1, POWERS):
    _powers[_power] = 10 * _powers[_power - 1]
cdef shoal_wide[TENS] _tens  # the top 128 bits of each power of ten, rounded up


cdef inline int _log2_of_ten(int power) noexcept nogil:
    """The position of the highest bit of a power of ten."""
    return power * 1741647 >> 19


cdef int _find_tens() except -1:
    cdef int power, shift
    cdef object over, under, bits
    for power in range(TENS_MIN, TENS_MIN + TENS):
        shift = 127 - _log2_of_ten(power)
        over = pow(10, <object> max(power, 0)) << <object> max(shift, 0)
        under = pow(10, <object> max(-power, 0)) << <object> max(-shift, 0)
        bits = -(-over // under)
        _tens[power - TENS_MIN].high, _tens[power - TENS_MIN].low = bits >> 64, bits & 0xFFFFFFFFFFFFFFFF
    return 0


_find_tens()


# Reading


cdef inline bint _parse_short(const char* text, size_t size, double* value) noexcept nogil:
    """Parses the common case, a short decimal without an exponent; False for any other text."""
    cdef uint64_t number = 0
    cdef size_t at = 0, digits = 0, places = 0
    cdef bint negative = size and text[0] == c"-", has_point = False
    cdef int digit
    at += negative
    while at < size and digits <= EXACT_DIGITS:
        digit = <unsigned char> text[at] - 48
        if 0 <= digit <= 9:
            number = number * 10 + digit
            digits += 1
            places += has_point
        elif text[at] == c"." and not has_point:
            has_point = True
        else:
            break
        at += 1
    if at < size or not 0 < digits <= EXACT_DIGITS:
        return False
    value[0] = <double> number / _powers[places]
    if negative:
        value[0] = -value[0]
    return True


cdef bint parse_double(const char* text, size_t size, double* value) noexcept nogil:
    """Parses all of `text` like C's strtod. Rejects NaN, spaces, and infinity unless it is spelled out."""
    return _parse_short(text, size, value) or _parse_any(text, size, value, False)


cdef bint parse_bound(const char* text, size_t size, double* value) noexcept nogil:
    """Like `parse_double`, for a score bound. Parsing stops at a zero byte, leading spaces are allowed, the
    empty string is 0, and a value out of range becomes infinity or zero.
    """
    return _parse_short(text, size, value) or _parse_any(text, size, value, True)


cdef const char* _read_exponent(const char* start, const char* end, char letter, int64_t* exponent) noexcept nogil:
    """Adds the exponent at `start`, if there is one; returns its end."""
    cdef int64_t number = 0
    if end - start < 2 or start[0] | 0x20 != letter:
        return start
    cdef const char* first = start + 1 + (start[1] in b"+-")
    cdef const char* at = first
    while at < end and c"0" <= at[0] <= c"9":
        number = min(number * 10 + (at[0] & 15), EXPONENT_MAX)
        at += 1
    exponent[0] += -number if start[1] == c"-" else number
    return at if at > first else start


cdef char* _condense_digits(char* to, const char** text, const char* end, bint is_hex) noexcept nogil:
    """Rewrites the digits and the exponent at `text`, if any, and moves it past them. Returns the end of the output."""
    cdef const char* at = text[0]
    cdef bint has_point = False, has_more = False
    cdef int64_t count = 0, exponent = -1
    while at < end:
        if at[0] == c"." and not has_point:
            has_point = True
        elif not (c"0" <= at[0] <= c"9" or (is_hex and c"a" <= at[0] | 0x20 <= c"f")):
            break
        elif count < KEPT_DIGITS:
            to[count] = at[0]
            count += count > 0 or at[0] != c"0"
            exponent -= has_point
        else:
            has_more |= at[0] != c"0"
            exponent += not has_point
        at += 1
    if at == text[0] + has_point:
        return to
    to[count] = c"1" if has_more else c"0"  # stands for all dropped digits, which can only break a tie
    to[count + 1] = c"p" if is_hex else c"e"
    exponent *= 4 if is_hex else 1
    text[0] = _read_exponent(at, end, to[count + 1], &exponent)
    return to + count + 2 + write_integer(to + count + 2, exponent)


cdef size_t _condense(char* out, const char* at, const char* end) noexcept nogil:
    """Writes a text of under COPIED_BYTES that means the same to strtod, and returns its size."""
    cdef const char* start = at
    while at < end and at[0] in b" \t\n\v\f\r":
        start, at = at, at + 1
    at += at < end and at[0] in b"+-"
    cdef bint is_hex = end - at >= 2 and at[0] == c"0" and at[1] | 0x20 == c"x"
    at += 2 * is_hex
    memcpy(out, start, at - start)
    cdef char* to = out + (at - start)
    to = _condense_digits(to, &at, end, is_hex)
    cdef size_t rest = min(end - at, KEPT_REST_BYTES)
    memcpy(to, at, rest)
    return to + rest - out


cdef bint _parse_any(const char* text, size_t size, double* value, bint lenient) noexcept nogil:
    cdef char[COPIED_BYTES] copied
    cdef char* end
    if size < COPIED_BYTES:
        memcpy(copied, text, size)
    else:
        size = _condense(copied, text, text + size)
    copied[size] = 0
    (&errno)[0] = 0
    value[0] = strtod(copied, &end)
    if lenient:
        return end[0] == 0 and not isnan(value[0])
    return (
        size != 0
        and end == &copied[size]
        and not isnan(value[0])
        and not (<unsigned char> copied[0] <= 32)
        and not (errno == ERANGE and (isinf(value[0]) or value[0] == 0))
    )


# Writing


cdef struct Decimal:  # 0.DIGITS times ten to the power
    char[DIGITS_MAX + 3] digits
    int count
    int power


cdef void _find_shortest(double value, Decimal* found) noexcept nogil:
    """Finds the shortest decimal that parses back to this positive number; of several, the nearest.

    Source: Raffaele Giulietti, "The Schubfach way to render doubles". The interval between two doubles is
    measured in quarters of the last bit. Its product with a power of ten is exact enough, provided that the
    product's last bit records whether anything was truncated.
    """
    cdef uint64_t bits, fraction, above, nearest, below, tens, number
    cdef int exponent, power, shift
    cdef bint is_odd, is_closer, is_lower, is_upper
    memcpy(&bits, &value, 8)
    exponent, fraction = <int> (bits >> FRACTION_BITS), bits & ((<uint64_t> 1 << FRACTION_BITS) - 1)
    is_closer = fraction == 0 and exponent > 1  # at a power of two, the lower neighbour is closer
    if exponent:
        fraction |= <uint64_t> 1 << FRACTION_BITS
    else:
        exponent = 1
    exponent -= EXPONENT_OF_ONE + FRACTION_BITS
    is_odd = fraction & 1
    power = (exponent * 1262611 - (524031 if is_closer else 0)) >> 22  # log10 of 2, and of 3/4
    shift = exponent + _log2_of_ten(-power) + 1
    below = shoal_scaled(_tens[-power - TENS_MIN], 4 * fraction - 2 + is_closer, shift) + is_odd
    nearest = shoal_scaled(_tens[-power - TENS_MIN], 4 * fraction, shift)
    above = shoal_scaled(_tens[-power - TENS_MIN], 4 * fraction + 2, shift) - is_odd
    tens = nearest // 40
    is_lower, is_upper = below <= 40 * tens, 40 * tens + 40 <= above
    if tens and is_lower != is_upper:
        number = tens + is_upper
        power += 1
    else:
        number = nearest // 4
        is_lower, is_upper = below <= 4 * number, 4 * number + 4 <= above
        if is_lower != is_upper:
            number += is_upper
        elif nearest + (number & 1) > 4 * number + 2:  # ties round to even
            number += 1
    while number % 100000000 == 0:  # eight zeros at a time, because most numbers are short
        number //= 100000000
        power += 8
    if number % 10000 == 0:
        number //= 10000
        power += 4
    while number % 10 == 0:
        number //= 10
        power += 1
    found.count = write_integer(found.digits, number)
    found.power = found.count + power


cdef int write_double(char* text, double value) noexcept nogil:
    """Writes a number in the shortest form that round-trips, laid out as Redis 7.2 prints scores: `3`, `0.1`,
    `0.00001`, `1e-7`, `1.2345678901234e+5`, `1e+100`, `inf`, `-0`. Returns the length.
    """
    cdef Decimal found
    cdef int at = 0, exponent, behind, before
    if isnan(value):
        memcpy(text, b"nan", 3)
        return 3
    if -INTEGER_MAX <= value <= INTEGER_MAX and value == <double> <int64_t> value:
        if value == 0 and signbit(value):
            memcpy(text, b"-0", 2)
            return 2
        return write_integer(text, <int64_t> value)
    if value < 0:
        text[0] = c"-"
        at = 1
        value = -value
    if isinf(value):
        memcpy(text + at, b"inf", 3)
        return at + 3
    _find_shortest(value, &found)
    exponent = found.power - 1  # of the first digit
    behind = found.count - found.power  # digits after the point, in plain notation
    if behind <= 0 and abs(exponent) < found.count + 7:
        memcpy(text + at, found.digits, found.count)
        memset(text + at + found.count, 48, -behind)
        return at + found.count - behind
    if behind > 0 and (behind <= PLAIN_DECIMALS or abs(exponent) < 4):
        before = max(found.power, 0)
        if before:
            memcpy(text + at, found.digits, before)
            at += before
        else:
            text[at] = c"0"
            at += 1
        text[at] = c"."
        at += 1
        memset(text + at, 48, behind - (found.count - before))
        at += behind - (found.count - before)
        memcpy(text + at, found.digits + before, found.count - before)
        return at + found.count - before
    text[at] = found.digits[0]
    at += 1
    if found.count > 1:
        text[at] = c"."
        memcpy(text + at + 1, found.digits + 1, found.count - 1)
        at += found.count
    text[at] = c"e"
    text[at + 1] = c"-" if exponent < 0 else c"+"
    return at + 2 + write_integer(text + at + 2, abs(exponent))


# For Python


def parse(bytes text not None):
    """Parses `text`; None if it is not a number."""
    cdef double value
    return value if parse_double(text, len(text), &value) else None


def bound(bytes text not None):
    """Like `parse`, for a score bound."""
    cdef double value
    return value if parse_bound(text, len(text), &value) else None


def text(double value):
    """Formats a number as in replies."""
    cdef char[DOUBLE_BYTES_MAX] shown
    return shown[:write_double(shown, value)]
