# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The arithmetic of INCRBYFLOAT and HINCRBYFLOAT. It uses C's `long double`: 10.50 + 0.1 must be 10.6, and
clients would see an extra digit.

Source: the INCRBYFLOAT page; object.c and util.c of Redis 7.2 for parsing and formatting.
"""

from libc.errno cimport ERANGE, errno
from libc.stdio cimport snprintf
from libc.stdint cimport uint64_t
from libc.string cimport memcpy

from node.engine.core.numbers cimport write_integer

cdef enum:
    DECIMALS = 17


cdef extern from "<stdlib.h>" nogil:
    long double strtold(const char* text, char** end)


cdef extern from "<math.h>" nogil:
    bint isfinite(long double value)
    bint isnan(long double value)
    int signbit(long double value)
    long double fabsl(long double value)
    long double frexpl(long double value, int* exponent)


cdef extern from *:
    """
    #include <stdint.h>
    #define SHOAL_TENS 100000000000000000ULL  /* 10 to the power of 17 */

    /* `bits`, divided by 2 to the power of `shift`, times SHOAL_TENS, rounded half to even. The product fits into 128 bits. */
    static inline uint64_t shoal_decimals(uint64_t bits, int shift) {
        const unsigned __int128 scaled = (unsigned __int128) bits * SHOAL_TENS, half = (unsigned __int128) 1 << (shift - 1);
        const unsigned __int128 left = scaled & (2 * half - 1);
        const uint64_t decimals = (uint64_t) (scaled >> shift);
        return decimals + (left > half || (left == half && decimals & 1));
    }
    """
    const uint64_t TENS "SHOAL_TENS"
    uint64_t decimals_of "shoal_decimals"(uint64_t bits, int shift) nogil


cdef bint is_finite(long double value) noexcept nogil:
    return isfinite(value)


cdef bint parse_long_double(const char* text, size_t size, long double* value) noexcept nogil:
    """Parses `text`; False unless it is a number in range. Infinity is accepted if spelled out."""
    cdef char[LONG_DOUBLE_BYTES_MAX] copied
    cdef char* end
    if not 0 < size < LONG_DOUBLE_BYTES_MAX or text[0] == c" " or 9 <= text[0] <= 13:
        return False
    memcpy(copied, text, size)
    copied[size] = 0
    (&errno)[0] = 0
    value[0] = strtold(copied, &end)
    if end != copied + size or isnan(value[0]):
        return False
    return errno != ERANGE or (isfinite(value[0]) and value[0] != 0)


cdef bint _write_decimals(char* text, long double value, int* size) noexcept nogil:
    """A fast equivalent of printf with 17 decimals, without a sign; False if the number has too many digits.

    The fraction is treated as an integer of at most 64 bits, divided by a power of two.
    """
    cdef uint64_t integral, bits, decimals = 0
    cdef long double rest
    cdef int exponent, at
    if not value < 9007199254740992.0:
        return False
    integral = <uint64_t> value
    rest = frexpl(value - integral, &exponent) * 18446744073709551616.0
    bits = <uint64_t> rest
    if <long double> bits != rest:
        return False
    if exponent > -63:  # otherwise all 17 decimals are 0
        decimals = decimals_of(bits, 64 - exponent)
    size[0] = write_integer(text, integral + decimals // TENS)
    text[size[0]] = c"."
    decimals %= TENS
    for at in range(DECIMALS, 0, -1):
        text[size[0] + at] = <char> (48 + decimals % 10)
        decimals //= 10
    size[0] += 1 + DECIMALS
    return True


cdef int write_long_double(char* text, long double value) noexcept nogil:
    """Writes a finite number with at most 17 decimals; returns the length."""
    cdef bint is_negative = signbit(value) != 0
    cdef int size
    text[0] = c"-"
    if _write_decimals(text + is_negative, fabsl(value), &size):
        size += is_negative
    else:
        size = snprintf(text, LONG_DOUBLE_BYTES_MAX, b"%.17Lf", value)
    while text[size - 1] == c"0":
        size -= 1
    if text[size - 1] == c".":
        size -= 1
    if size == 2 and text[0] == c"-" and text[1] == c"0":
        text[0] = c"0"
        return 1
    return size
