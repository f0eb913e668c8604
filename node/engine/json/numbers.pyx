# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""JSON numbers: from text to items and back.

A number with a point or an exponent is a float, and stays one: 1.0 is not 1. A float of up to 17 digits is kept as those digits
(DECIMAL), so neither reading nor writing converts between bases. Its value is the nearest double.

Floats are written as Redis writes them: `1.0`, `0.00001`, `1e-7`, `1e16`.
"""

from libc.math cimport fabs, floor, frexp, isinf, ldexp, log10, pow, rint, signbit
from libc.stdint cimport INT64_MAX, UINT64_MAX
from libc.string cimport memcpy

from node.engine.core.doubles cimport DOUBLE_BYTES_MAX, parse_bound, write_double
from node.engine.core.numbers cimport write_integer
from node.engine.json.items cimport DECIMAL, DOUBLE, FAMILY, INTEGER, UNSIGNED, WIDTH, integer_in, word_at
from node.engine.json.piles cimport room


cdef extern from * nogil:
    """
    /* Of eight characters, marks the first that is no digit, and perhaps some after it. */
    static inline uint64_t shoal_non_digits(uint64_t text) {
        return ((text + 0x4646464646464646) | (text - 0x3030303030303030)) & 0x8080808080808080;
    }

    /* The value of eight digits. */
    static inline uint64_t shoal_from_digits(uint64_t text) {
        text = (text & 0x0F0F0F0F0F0F0F0F) * 2561 >> 8;
        text = (text & 0x00FF00FF00FF00FF) * 6553601 >> 16;
        return (text & 0x0000FFFF0000FFFF) * 42949672960001 >> 32;
    }

    /* The eight digits of a number below 10^8: it is split into fours, pairs and digits, side by side. */
    static inline uint64_t shoal_to_digits(uint64_t number) {
        uint64_t fours = number / 10000 | number % 10000 << 32;
        uint64_t hundreds = fours * 10486 >> 20 & 0x0000007F0000007F;
        uint64_t pairs = hundreds | (fours - 100 * hundreds) << 16;
        uint64_t tens = pairs * 103 >> 10 & 0x000F000F000F000F;
        return tens | (pairs - 10 * tens) << 8 | 0x3030303030303030;
    }
    """
    uint64_t non_digits "shoal_non_digits"(uint64_t text)
    uint64_t from_digits "shoal_from_digits"(uint64_t text)
    uint64_t to_digits "shoal_to_digits"(uint64_t number)
    int leading_zeros "__builtin_clzll"(unsigned long long number)
    int trailing_zeros "__builtin_ctzll"(unsigned long long number)


cdef enum:
    # A DECIMAL's payload, from the lowest bit: the scale (digits after the point, at least one), the sign, the digits
    SCALE_MAX = 63
    MINUS = 64
    DIGITS_SHIFT = 7
    DECIMAL_DIGITS = 17

    WORD_DIGITS = 19  # that always fit 64 bits
    EXACT_SCALE_MAX = 22  # a double holds the powers of ten up to this one
    PLAIN_POINT_MIN = -4  # where the point may be, counted from the first digit, in a float without an exponent
    PLAIN_POINT_MAX = 16
    LONG_SCALE_MIN = 15
    LONG_SCALE_MAX = 19
    EXPONENT_MAX = 100000  # any higher one means the same

cdef uint64_t[WORD_DIGITS + 1] _tens
cdef double[EXACT_SCALE_MAX + 1] _scales
cdef int _power
_tens[0] = _scales[0] = 1
for _power in range(WORD_DIGITS):
    _tens[_power + 1] = 10 * _tens[_power]
for _power in range(EXACT_SCALE_MAX):
    _scales[_power + 1] = 10 * _scales[_power]


# Making items


cdef inline void _add_word(Pile* out, int family, uint64_t word, int width) noexcept nogil:
    cdef char* to = room(out, 9)
    out.size += 1 + width
    to[0] = <char> (family | width)
    memcpy(to + 1, &word, 8)


cdef inline int _width_of(uint64_t word) noexcept nogil:
    return 8 - (leading_zeros(word | 1) >> 3)


cdef void add_integer(Pile* out, int64_t number) noexcept nogil:
    cdef uint64_t word = <uint64_t> number << 1 ^ (0 - <uint64_t> (number < 0))
    _add_word(out, INTEGER, word, _width_of(word))


cdef void add_unsigned(Pile* out, uint64_t number) noexcept nogil:
    if number <= <uint64_t> INT64_MAX:
        add_integer(out, <int64_t> number)
    else:
        _add_word(out, UNSIGNED, number, 8)


cdef void add_double(Pile* out, double number) noexcept nogil:
    """Appends a double, which must be finite."""
    cdef uint64_t word
    memcpy(&word, &number, 8)
    _add_word(out, DOUBLE, word, 8)


cdef inline bint _add_decimal(Pile* out, bint is_negative, uint64_t digits, int64_t scale) noexcept nogil:
    """Appends a number as a DECIMAL; False if it does not fit."""
    if not digits:
        scale = 1
    while scale > 1 and digits % 10 == 0:
        digits, scale = digits // 10, scale - 1
    while scale < 1 and digits < _tens[DECIMAL_DIGITS]:
        digits, scale = digits * 10, scale + 1
    if digits >= _tens[DECIMAL_DIGITS] or scale > SCALE_MAX:
        return False
    digits = digits << DIGITS_SHIFT | (MINUS if is_negative else 0) | <uint64_t> scale
    _add_word(out, DECIMAL, digits, _width_of(digits))
    return True


cdef inline const char* _read_digits(const char* at, const char* end, uint64_t* digits) noexcept nogil:
    """Appends digits to a number, which may wrap."""
    cdef uint64_t number = digits[0]
    while at < end and c"0" <= at[0] <= c"9":
        number = number * 10 + (at[0] & 15)
        at += 1
    digits[0] = number
    return at


cdef inline const char* _read_many_digits(const char* at, const char* end, uint64_t* digits) noexcept nogil:
    """The same without a branch for each digit."""
    cdef uint64_t eight
    cdef int count
    while end - at >= 8:
        memcpy(&eight, at, 8)
        if non_digits(eight):
            count = trailing_zeros(non_digits(eight)) >> 3
            digits[0] = digits[0] * _tens[count] + from_digits(eight << 8 << (56 - 8 * count))
            return at + count
        digits[0] = digits[0] * 100000000 + from_digits(eight)
        at += 8
    return _read_digits(at, end, digits)


cdef bint _is_exact(const char* at, const char* end, uint64_t digits) noexcept nogil:
    """Whether `digits` was read from this text without wrapping."""
    cdef uint64_t number = 0
    while at < end:
        if at[0] != c".":
            if number > (UINT64_MAX - (at[0] & 15)) // 10:
                return False
            number = number * 10 + (at[0] & 15)
        at += 1
    return number == digits


cdef const char* _refuse(const char* at, const char* end, const char** error) noexcept nogil:
    error[0] = b"invalid number"
    if at == end:
        error[0] = b"EOF while parsing a value"
    return at + (at < end)


cdef const char* read_number(Pile* out, const char* at, const char* end, const char** error) noexcept nogil:
    """Appends the number that starts at `at`, and returns its end. Or sets `error`, and returns the end of what is wrong."""
    cdef const char* start = at
    cdef bint is_negative = at[0] == c"-", is_float = False, is_exact, is_small
    cdef const char* first = at + is_negative
    cdef const char* part
    cdef uint64_t digits = 0
    cdef int64_t scale = 0, exponent = 0
    cdef double number
    at = _read_digits(first, end, &digits)
    if at == first or (first[0] == c"0" and at > first + 1):
        return _refuse(first + (at > first), end, error)
    if at < end and at[0] == c".":
        part = at + 1
        at = _read_many_digits(part, end, &digits)
        if at == part:
            return _refuse(at, end, error)
        is_float, scale = True, at - part
    is_exact = at - first <= WORD_DIGITS + is_float + (first[0] == c"0") or _is_exact(first, at, digits)
    if at < end and at[0] | 0x20 == c"e":
        is_float, is_small = True, at + 1 < end and at[1] == c"-"
        at = part = at + 1 + (is_small or (at + 1 < end and at[1] == c"+"))
        while at < end and c"0" <= at[0] <= c"9":
            exponent = min(exponent * 10 + (at[0] & 15), <int64_t> EXPONENT_MAX)
            at += 1
        if at == part:
            return _refuse(at, end, error)
        is_exact &= exponent < EXPONENT_MAX
        scale += exponent if is_small else -exponent
    if is_exact and not is_float and not is_negative:
        add_unsigned(out, digits)
    elif is_exact and not is_float and digits - 1 <= <uint64_t> INT64_MAX:  # -0 is a float
        add_integer(out, <int64_t> (0 - digits))
    elif not is_exact or not _add_decimal(out, is_negative, digits, scale):
        if not parse_bound(start, at - start, &number) or isinf(number):
            error[0] = b"number out of range"
        else:
            add_double(out, number)
    return at


cdef const char* read_fractions(Pile* out, const char* at, const char* end, size_t* count) noexcept nogil:
    """A shortcut for vectors: appends and counts elements like `-0.123,` as long as they come; returns their end.

    It looks at 32 characters at once, so that no branch depends on a number's sign or length.
    """
    cdef uint64_t[3] text
    cdef uint64_t digits, rest
    cdef bint is_negative, is_long
    cdef const char* first
    cdef int size, more
    while end - at >= 32:
        is_negative = at[0] == c"-"
        first = at + is_negative + 2
        memcpy(text, first, 24)
        if (first - 2)[0] != c"0" or (first - 1)[0] != c"." or non_digits(text[0]):
            break
        is_long, digits = not non_digits(text[1]), from_digits(text[0])
        more = 8 if is_long else 0
        rest = text[2] if is_long else text[1]
        digits = digits * 100000000 + from_digits(text[1]) if is_long else digits
        size = trailing_zeros(non_digits(rest) | <uint64_t> 1 << 63) >> 3
        digits = digits * _tens[size] + from_digits(rest << 8 << (56 - 8 * size))
        size += 8 + more
        if first[size] != c"," or first[size - 1] == c"0" or size > WORD_DIGITS or digits >= _tens[DECIMAL_DIGITS]:
            break
        digits = digits << DIGITS_SHIFT | <uint64_t> (MINUS * is_negative + size)
        _add_word(out, DECIMAL, digits, _width_of(digits))
        count[0] += 1
        at = first + size + 1
        at += at[0] == c" "
    return at


cdef double _rounded(double number, const Precision* precision) noexcept nogil:
    cdef int exponent
    frexp(number, &exponent)
    exponent = max(exponent, precision.exponent_min) - precision.bits
    return ldexp(rint(ldexp(number, -exponent)), exponent)


cdef bint add_rounded(Pile* out, double number, const Precision* precision) noexcept nogil:
    """Rounds a number to a narrower format, and appends the shortest decimal that rounds to the same. False if it overflows."""
    cdef double exact = _rounded(fabs(number), precision), digits = 0
    cdef char[NUMBER_ROOM_BYTES] text
    cdef int scale = 1, size
    if exact >= ldexp(1, precision.exponent_max):
        return False
    if exact:
        scale = -<int> floor(log10(exact)) - 1
        while _rounded(digits / pow(10, scale), precision) != exact:
            scale += 1
            digits = rint(exact * pow(10, scale))
    if not _add_decimal(out, signbit(number) != 0, <uint64_t> digits, scale):
        size = write_integer(text, <int64_t> digits)
        text[size] = c"e"
        parse_bound(text, size + 1 + write_integer(&text[size + 1], -scale), &exact)
        add_double(out, -exact if number < 0 else exact)
    return True


# Reading items


cdef double double_in(Item item) noexcept nogil:
    """The value of any number."""
    cdef uint64_t word = word_at(item.at, item.tag & WIDTH)
    cdef char[NUMBER_ROOM_BYTES] text
    cdef double number
    if item.tag & FAMILY == INTEGER:
        return <double> integer_in(item)
    if item.tag == UNSIGNED:
        return <double> word
    if item.tag == DOUBLE:
        memcpy(&number, &word, 8)
    elif word >> (DIGITS_SHIFT + 53) or word & SCALE_MAX > EXACT_SCALE_MAX:
        parse_bound(text, write_number(text, item) - &text[0], &number)
    else:  # both are exact, so the quotient is rounded once
        number = <double> (word >> DIGITS_SHIFT) / _scales[word & SCALE_MAX]
        return -number if word & MINUS else number
    return number


cdef inline int _digit_count(uint64_t number) noexcept nogil:
    cdef int count = (64 - leading_zeros(number | 1)) * 1233 >> 12
    return count + (number | 1 >= _tens[count])


cdef inline char* _write_digits(char* to, uint64_t number, int count) noexcept nogil:
    """Writes a number as `count` digits, up to 24. May overwrite 8 bytes more."""
    cdef int front = ((count - 1) & 7) + 1
    cdef uint64_t middle = 0, low = 0
    if count > 8:
        low, number = to_digits(number % 100000000), number // 100000000
    if count > 16:
        middle, number = to_digits(number % 100000000), number // 100000000
    number = to_digits(number) >> 8 * (8 - front)
    memcpy(to, &number, 8)
    if count > 16:
        memcpy(to + front, &middle, 8)
    if count > 8:
        memcpy(to + count - 8, &low, 8)
    return to + count


cdef char* _write_float(char* to, uint64_t digits, int scale) noexcept nogil:
    cdef int count = _digit_count(digits)
    cdef int point = count - scale
    if PLAIN_POINT_MIN <= point <= 0:
        memcpy(to, b"0.", 2)
        return _write_digits(to + 2, digits, scale)
    if 0 < point <= PLAIN_POINT_MAX:
        if scale < 1:
            digits, scale = digits * _tens[1 - scale], 1
        to = _write_digits(to, digits // _tens[scale], point)
        to[0] = c"."
        return _write_digits(to + 1, digits % _tens[scale], scale)
    _write_digits(to + 1, digits, count)
    to[0], to[1] = to[1], c"."
    to += count + (count > 1)
    to[0] = c"e"
    return to + 1 + write_integer(to + 1, point - 1)


cdef char* _write_shortest(char* to, double number) noexcept nogil:
    """Writes a positive double. `write_double` finds its digits, but lays them out differently."""
    cdef char[DOUBLE_BYTES_MAX] text
    cdef const char* end = text + write_double(text, number)
    cdef const char* at = text
    cdef uint64_t digits = 0, exponent = 0, unit, near
    cdef int scale = 0, zeros = 0
    cdef bint has_point = False
    while at < end and at[0] != c"e":
        scale += has_point
        if at[0] == c".":
            has_point = True
        elif at[0] == c"0":
            zeros += digits != 0
        else:
            digits, zeros = digits * _tens[zeros + 1] + (at[0] & 15), 0
        at += 1
    if at < end:
        _read_digits(at + 2, end, &exponent)
        scale += <int> exponent if at[1] == c"-" else -<int> exponent
    elif ldexp(1, 53) < number <= ldexp(1, 62):  # it wrote all digits of this integer, and fewer may do
        unit, digits, zeros = _tens[4], <uint64_t> number, 0
        while <double> (near := (digits + unit // 2) // unit * unit) != number:
            unit //= 10
        digits = near
        while digits % 10 == 0:
            digits, zeros = digits // 10, zeros + 1
    return _write_float(to, digits, scale - zeros)


cdef char* write_number(char* to, Item item) noexcept nogil:
    """Returns the end of the text."""
    cdef uint64_t word = word_at(item.at, item.tag & WIDTH)
    cdef double number
    to[0] = c"-"
    if item.tag & FAMILY == DECIMAL:
        return _write_float(to + (word & MINUS != 0), word >> DIGITS_SHIFT, <int> (word & SCALE_MAX))
    if item.tag == DOUBLE:
        memcpy(&number, &word, 8)
        return _write_shortest(to + (word >> 63), fabs(number))
    if item.tag != UNSIGNED:
        to += word & 1
        word = (word >> 1) + (word & 1)
    return _write_digits(to, word, _digit_count(word))


cdef char* write_packed(char* to, const char* at, const char* end, int tag) noexcept nogil:
    """Writes a packed run, with a comma before each number."""
    cdef uint64_t word, digits, eight
    cdef char* last
    while at < end:
        word = word_at(at, tag & WIDTH)
        digits = word >> DIGITS_SHIFT
        memcpy(to, b",-", 2)
        if tag == DECIMAL | 8 and LONG_SCALE_MIN <= word & SCALE_MAX <= LONG_SCALE_MAX and (
            _tens[(word & SCALE_MAX) + PLAIN_POINT_MIN - 1] <= digits < _tens[word & SCALE_MAX]
        ):  # a shortcut for vectors: `0.` and many digits, written from the right with no branch on their number
            to += 1 + (word & MINUS != 0)
            last = to + 2 + (word & SCALE_MAX)
            memcpy(to, b"0000", 4)
            (last - 17)[0] = <char> (48 + digits // 10000000000000000ULL)
            eight = to_digits(digits // 100000000 % 100000000)
            memcpy(last - 16, &eight, 8)
            eight = to_digits(digits % 100000000)
            memcpy(last - 8, &eight, 8)
            to[1] = c"."
            to = last
        else:
            to = write_number(to + 1, Item(at, tag, True))
        at += tag & WIDTH
    return to
