# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The `struct` and `bit` libraries: packing numbers into bytes, and the bit operations that Lua 5.1 lacks.

Sources: http://www.inf.puc-rio.br/~roberto/struct/, https://bitop.luajit.org/api.html
"""

from libc.stdint cimport INT32_MAX, int32_t, int64_t, uint32_t, uint64_t
from libc.stdio cimport snprintf
from libc.string cimport memchr, memcpy, memset, strchr

from node.scripting.lua.api cimport NONE, add_text, define, host_of, lua, more_text, need_stack, pop, push_text, truncated

cdef enum:
    INTEGER_BYTES_MAX = 32
    ALIGNMENT_MAX = 8
    HEX_DIGITS = 8


# struct


cdef struct Format:  # a format string and its parsing state
    State* state
    const char* at
    bint is_big_endian
    bint takes_any_letter  # an unknown letter counts as zero bytes
    size_t alignment
    char option  # the last option read
    size_t size  # the size of its value
    size_t padding  # before its value


cdef void _open_format(Format* format, State* state) noexcept nogil:
    format.state, format.at, format.is_big_endian, format.alignment = state, lua.checklstring(state, 1, NULL), False, 1
    format.takes_any_letter = False


cdef size_t _number_in(Format* format, size_t otherwise) noexcept nogil:
    cdef size_t number = 0
    if not c"0" <= format.at[0] <= c"9":
        return otherwise
    while c"0" <= format.at[0] <= c"9":
        number = number * 10 + format.at[0] - c"0"
        if number > INT32_MAX:
            lua.fail(format.state, b"integral size overflow")
        format.at += 1
    return number


cdef bint _next_option(Format* format, size_t position) noexcept nogil:
    """Advances to the next data option and computes its padding at `position`; False at the end."""
    cdef size_t unit
    while format.at[0] and strchr(b" <>!", format.at[0]) != NULL:
        format.option = format.at[0]
        format.at += 1
        if format.option == c"!":
            format.alignment = _number_in(format, ALIGNMENT_MAX)
            if not format.alignment or format.alignment & (format.alignment - 1):
                lua.fail(format.state, b"alignment %d is not a power of 2", <int> format.alignment)
        elif format.option != c" ":
            format.is_big_endian = format.option == c">"
    format.option = format.at[0]
    if not format.option:
        return False
    format.at += 1
    format.size = _size_of(format)
    unit = min(format.size, format.alignment)
    format.padding = 0 if not unit or format.option == c"c" else (unit - (position & (unit - 1))) & (unit - 1)
    return True


cdef size_t _size_of(Format* format) noexcept nogil:
    cdef char option = format.option
    cdef size_t size
    if option == c"c":
        return _number_in(format, 1)
    if option == c"i" or option == c"I":
        size = _number_in(format, 4)
        if size > INTEGER_BYTES_MAX:
            lua.fail(format.state, b"integral size %d is larger than limit of %d", <int> size, <int> INTEGER_BYTES_MAX)
        return size
    if strchr(b"bBxhHflLTds", option) == NULL:
        if format.takes_any_letter and (c"a" <= option | 0x20 <= c"z" or c"0" <= option <= c"9"):
            return 0
        lua.argerror(format.state, 1, lua.pushfstring(format.state, b"invalid format option '%c'", <int> option))
    return 0 if option == c"s" else 1 if strchr(b"bBx", option) else 2 if strchr(b"hH", option) else 4 if option == c"f" else 8


cdef inline size_t _position(const Format* format, size_t byte) noexcept nogil:
    """The offset of a number's byte; `byte` counts from the least significant."""
    return format.size - 1 - byte if format.is_big_endian else byte


cdef uint64_t _bits_of(double number, char option) noexcept nogil:
    cdef float single = <float> number
    cdef uint32_t single_bits
    cdef uint64_t bits
    if option == c"f":
        memcpy(&single_bits, &single, 4)
        return single_bits
    if option == c"d":
        memcpy(&bits, &number, 8)
        return bits
    return <uint64_t> number if 0 <= number < 18446744073709551616.0 else <uint64_t> truncated(number)


cdef double _number_of(const Format* format, const char* data) noexcept nogil:
    cdef uint64_t bits = 0
    cdef size_t byte, size = min(format.size, <size_t> 8)
    cdef uint32_t single_bits
    cdef float single
    cdef double number
    for byte in range(size):
        bits |= <uint64_t> <unsigned char> data[_position(format, byte)] << 8 * byte
    if format.option == c"f":
        single_bits = <uint32_t> bits
        memcpy(&single, &single_bits, 4)
        return single
    if format.option == c"d":
        memcpy(&number, &bits, 8)
        return number
    if format.option < c"a" or not size:  # upper case: unsigned
        return <double> bits
    return <double> (<int64_t> (bits << 64 - 8 * size) >> 64 - 8 * size)


cdef int _pack(State* state) noexcept nogil:
    cdef Host* host = host_of(state)
    cdef Format format
    cdef int position = 2
    cdef const char* text
    cdef char* out
    cdef size_t byte, size
    cdef uint64_t bits
    _open_format(&format, state)
    lua.pushnil(state)  # so that errors report a missing argument as nil
    host.text.size = 0
    while _next_option(&format, host.text.size):
        memset(more_text(state, host, format.padding), 0, format.padding)
        host.text.size += format.padding
        if format.option == c"x":
            add_text(state, host, b"", 1)
            continue
        if format.option == c"c" or format.option == c"s":
            text = lua.checklstring(state, position, &size)
            if size < format.size:
                lua.argerror(state, position + 1, b"string too short")
            add_text(state, host, text, (format.size or size) + (format.option == c"s"))
        else:
            bits = _bits_of(lua.checknumber(state, position), format.option)
            out = more_text(state, host, format.size)
            for byte in range(format.size):
                out[_position(&format, byte)] = <char> (bits >> 8 * byte) if byte < 8 else 0
            host.text.size += format.size
        position += 1
    return push_text(state, host)


cdef void _need_bytes(State* state, size_t needed, size_t position, size_t size) noexcept nogil:
    if needed > size or position > size - needed:
        lua.argerror(state, 2, b"data string too short")


cdef int _unpack(State* state) noexcept nogil:
    cdef Format format
    cdef size_t size, position
    cdef const char* data
    cdef const char* end
    cdef int count = 0
    _open_format(&format, state)
    data = lua.checklstring(state, 2, &size)
    if lua.optinteger(state, 3, 1) < 1:
        lua.argerror(state, 3, b"offset must be 1 or greater")
    position = lua.optinteger(state, 3, 1) - 1
    while _next_option(&format, position):
        position += format.padding
        _need_bytes(state, format.size, position, size)
        need_stack(state, 2, b"too many results")
        if format.option == c"c" and not format.size:
            if not count or not lua.isnumber(state, -1):
                lua.fail(state, b"format 'c0' needs a previous size")
            format.size = <size_t> truncated(lua.tonumber(state, -1))
            pop(state, 1)
            count -= 1
            _need_bytes(state, format.size, position, size)
        if format.option == c"c":
            lua.pushlstring(state, data + position, format.size)
        elif format.option == c"s":
            end = <const char*> memchr(data + position, 0, size - position)
            if end == NULL:
                lua.fail(state, b"unfinished string in data")
            format.size = end + 1 - (data + position)
            lua.pushlstring(state, data + position, format.size - 1)
        elif format.option != c"x":
            lua.pushnumber(state, _number_of(&format, data + position))
        count += format.option != c"x"
        position += format.size
    lua.pushnumber(state, position + 1)
    return count + 1


cdef int _size(State* state) noexcept nogil:
    cdef Format format
    cdef size_t position = 0
    _open_format(&format, state)
    format.takes_any_letter = True
    while _next_option(&format, position):
        if format.option == c"s":
            lua.argerror(state, 1, b"option 's' has no fixed size")
        if format.option == c"c" and not format.size:
            lua.argerror(state, 1, b"option 'c0' has no fixed size")
        position += format.padding + format.size
    lua.pushnumber(state, position)
    return 1


cdef void push_struct(State* state, Host* host) noexcept nogil:
    lua.createtable(state, 0, 0)
    define(state, host, b"pack", _pack)
    define(state, host, b"unpack", _unpack)
    define(state, host, b"size", _size)


# bit: numbers are taken modulo 2 ** 32, and results are signed


cdef uint32_t _arg(State* state, int position) noexcept nogil:
    # Adding 1.5 * 2 ** 52 makes the last bit of the mantissa worth one.
    cdef double shifted = lua.checknumber(state, position) + 6755399441055744.0
    cdef uint64_t bits
    memcpy(&bits, &shifted, 8)
    return <uint32_t> bits


cdef inline int _result(State* state, uint32_t arg) noexcept nogil:
    lua.pushnumber(state, <int32_t> arg)
    return 1


cdef inline int _fold(State* state, char operation) noexcept nogil:
    cdef uint32_t other, arg = _arg(state, 1)
    cdef int position
    for position in range(lua.gettop(state), 1, -1):
        other = _arg(state, position)
        arg = arg & other if operation == c"&" else arg | other if operation == c"|" else arg ^ other
    return _result(state, arg)


cdef inline int _shift(State* state, char operation) noexcept nogil:
    cdef uint32_t arg = _arg(state, 1)
    cdef uint32_t by = _arg(state, 2) & 31, back = (32 - by) & 31
    if operation == c"<":
        return _result(state, arg << by)
    if operation == c">":
        return _result(state, arg >> by)
    if operation == c"a":
        return _result(state, <int32_t> arg >> <int> by)
    return _result(state, arg << by | arg >> back if operation == c"l" else arg >> by | arg << back)


cdef int _tobit(State* state) noexcept nogil:
    return _result(state, _arg(state, 1))


cdef int _bnot(State* state) noexcept nogil:
    return _result(state, ~_arg(state, 1))


cdef int _band(State* state) noexcept nogil:
    return _fold(state, c"&")


cdef int _bor(State* state) noexcept nogil:
    return _fold(state, c"|")


cdef int _bxor(State* state) noexcept nogil:
    return _fold(state, c"^")


cdef int _lshift(State* state) noexcept nogil:
    return _shift(state, c"<")


cdef int _rshift(State* state) noexcept nogil:
    return _shift(state, c">")


cdef int _arshift(State* state) noexcept nogil:
    return _shift(state, c"a")


cdef int _rol(State* state) noexcept nogil:
    return _shift(state, c"l")


cdef int _ror(State* state) noexcept nogil:
    return _shift(state, c"r")


cdef int _bswap(State* state) noexcept nogil:
    cdef uint32_t arg = _arg(state, 1)
    return _result(state, arg >> 24 | arg >> 8 & 0xFF00 | (arg & 0xFF00) << 8 | arg << 24)


cdef int _tohex(State* state) noexcept nogil:
    """The second argument is the number of digits; a negative one selects upper case."""
    cdef uint32_t arg = _arg(state, 1)
    cdef int64_t count = HEX_DIGITS if lua.type(state, 2) == NONE else <int32_t> _arg(state, 2)
    cdef char[HEX_DIGITS + 1] digits
    if count < 0:
        snprintf(digits, sizeof(digits), "%08X", arg)
    else:
        snprintf(digits, sizeof(digits), "%08x", arg)
    count = min(max(count, -count), <int64_t> HEX_DIGITS)
    lua.pushlstring(state, &digits[HEX_DIGITS - count], count)
    return 1


cdef void push_bit(State* state, Host* host) noexcept nogil:
    lua.createtable(state, 0, 0)
    define(state, host, b"tobit", _tobit)
    define(state, host, b"bnot", _bnot)
    define(state, host, b"band", _band)
    define(state, host, b"bor", _bor)
    define(state, host, b"bxor", _bxor)
    define(state, host, b"lshift", _lshift)
    define(state, host, b"rshift", _rshift)
    define(state, host, b"arshift", _arshift)
    define(state, host, b"rol", _rol)
    define(state, host, b"ror", _ror)
    define(state, host, b"bswap", _bswap)
    define(state, host, b"tohex", _tohex)
