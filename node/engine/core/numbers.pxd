"""Parsing and formatting of integers, in the form that the keyspace and the protocol use."""

from libc.stdint cimport int64_t, uint64_t


cdef inline bint parse_integer(const char* text, size_t size, int64_t* value) noexcept nogil:
    """Whether `text` is a 64-bit integer in canonical form: no plus, no leading zeros, no -0."""
    cdef uint64_t number = 0, limit = (<uint64_t> 1 << 63) - 1
    cdef size_t at = 0
    cdef bint negative = False
    cdef int digit
    if size == 0 or size > 20:
        return False
    if text[0] == c"-":
        negative = True
        limit += 1
        at = 1
        if size == 1:
            return False
    if text[at] == c"0":
        value[0] = 0
        return size == 1
    while at < size:
        digit = <unsigned char> text[at] - 48
        if digit < 0 or digit > 9 or number > (limit - digit) // 10:
            return False
        number = number * 10 + digit
        at += 1
    value[0] = <int64_t> (0 - number) if negative else <int64_t> number
    return True


cdef inline int write_integer(char* text, int64_t value) noexcept nogil:
    """Writes up to 20 characters; returns how many."""
    cdef char[20] digits
    cdef int size = 0, at = 0
    cdef uint64_t number = 0 - <uint64_t> value if value < 0 else <uint64_t> value
    while True:
        digits[size] = <char> (48 + number % 10)
        number //= 10
        size += 1
        if not number:
            break
    if value < 0:
        text[0] = c"-"
        at = 1
    while size:
        size -= 1
        text[at] = digits[size]
        at += 1
    return at


cdef inline bint is_integral(double number) noexcept nogil:
    """Whether it is an integer that a double holds exactly."""
    return -9007199254740992.0 <= number <= 9007199254740992.0 and <double> <int64_t> number == number
