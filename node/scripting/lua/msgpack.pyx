# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""`cmsgpack`: MessagePack encoding and decoding as in Redis scripts.

A table with the keys 1 to n is an array, any other table a map. Tables nested more than 16 deep become nil.

Source: https://github.com/msgpack/msgpack/blob/master/spec.md
"""

from libc.math cimport floor
from libc.stdint cimport INT32_MAX, int64_t, uint32_t, uint64_t
from libc.string cimport memcpy

from node.scripting.lua.api cimport (
    BOOLEAN, LONG, NUMBER, STRING, TABLE, add_text, define, host_of, lua, more_text, need_stack, pop, push_text, truncated,
)

cdef enum:
    NESTING_MAX = 16
    CAPACITY_MAX = 1024  # most elements to preallocate before they are read

    # Type bytes. Those of one kind are consecutive, each for twice the width of the previous one.
    FIXMAP = 0x80
    FIXARRAY = 0x90
    FIXSTR = 0xA0
    NIL = 0xC0
    FALSE = 0xC2
    TRUE = 0xC3
    BIN8 = 0xC4
    FLOAT32 = 0xCA
    FLOAT64 = 0xCB
    UINT8 = 0xCC
    INT8 = 0xD0
    STR8 = 0xD9
    ARRAY16 = 0xDC
    MAP16 = 0xDE
    NEGATIVE_FIXINT = 0xE0


# Writing


cdef int _pack(State* state) noexcept nogil:
    cdef Host* host = host_of(state)
    cdef int position, count = lua.gettop(state)
    if not count:
        lua.argerror(state, 0, b"MessagePack pack needs input.")
    need_stack(state, 4 * NESTING_MAX, b"too many arguments")
    host.text.size = 0
    for position in range(1, count + 1):
        lua.pushvalue(state, position)
        _put_value(state, host, 0)
    return push_text(state, host)


cdef void _put(State* state, Host* host, int first, uint64_t number, int size) noexcept nogil:
    """Writes the byte `first`, then `size` bytes of `number`, big-endian."""
    cdef char* out = more_text(state, host, 1 + size)
    cdef int at
    out[0] = <char> first
    for at in range(size):
        out[size - at] = <char> (number >> 8 * at)
    host.text.size += 1 + size


cdef inline int _width(uint64_t number) noexcept nogil:
    """The base-2 logarithm of the bytes that `number` needs."""
    return 0 if number < 1 << 8 else 1 if number < 1 << 16 else 2 if number >> 32 == 0 else 3


cdef void _put_count(State* state, Host* host, int fixed, int counted, uint64_t count) noexcept nogil:
    """Writes the header of an array or a map."""
    if count < 16:
        _put(state, host, fixed + <int> count, 0, 0)
    elif count < 1 << 16:
        _put(state, host, counted, count, 2)
    else:
        _put(state, host, counted + 1, count, 4)


cdef void _put_value(State* state, Host* host, int depth) noexcept nogil:
    """Encodes and pops the value on top of the stack."""
    cdef int kind = lua.type(state, -1)
    cdef const char* text
    cdef size_t size
    if kind == STRING:
        text = lua.tolstring(state, -1, &size)
        if size < 32:
            _put(state, host, FIXSTR + <int> size, 0, 0)
        else:
            _put(state, host, STR8 + _width(size), size, 1 << _width(size))
        add_text(state, host, text, size)
    elif kind == NUMBER:
        _put_number(state, host, lua.tonumber(state, -1))
    elif kind == BOOLEAN:
        _put(state, host, TRUE if lua.toboolean(state, -1) else FALSE, 0, 0)
    elif kind == TABLE and depth < NESTING_MAX:
        _put_table(state, host, depth + 1)
    else:
        _put(state, host, NIL, 0, 0)
    pop(state, 1)


cdef void _put_number(State* state, Host* host, double number) noexcept nogil:
    cdef int64_t integral = truncated(number)
    cdef float single = <float> number
    cdef uint32_t single_bits
    cdef uint64_t bits
    cdef int width
    if <double> integral != number and single == number:
        memcpy(&single_bits, &single, 4)
        _put(state, host, FLOAT32, single_bits, 4)
    elif <double> integral != number:
        memcpy(&bits, &number, 8)
        _put(state, host, FLOAT64, bits, 8)
    elif -32 <= integral < 128:
        _put(state, host, <int> integral, 0, 0)
    else:
        width = _width(integral if integral >= 0 else ~<uint64_t> integral << 1)
        _put(state, host, (UINT8 if integral >= 0 else INT8) + width, integral, 1 << width)


cdef void _put_table(State* state, Host* host, int depth) noexcept nogil:
    cdef double key, largest = 0
    cdef int at, count = 0
    cdef bint is_array = True
    lua.pushnil(state)
    while lua.next(state, -2):
        key = lua.tonumber(state, -2) if lua.type(state, -2) == NUMBER else 0
        is_array = is_array and key >= 1 and key == floor(key)
        largest = max(largest, key)
        count += 1
        pop(state, 1)
    if is_array and largest == count:
        _put_count(state, host, FIXARRAY, ARRAY16, count)
        for at in range(count):
            lua.rawgeti(state, -1, at + 1)
            _put_value(state, host, depth)
        return
    _put_count(state, host, FIXMAP, MAP16, count)
    lua.pushnil(state)
    while lua.next(state, -2):
        lua.pushvalue(state, -2)
        _put_value(state, host, depth)
        _put_value(state, host, depth)


# Reading


cdef struct Reader:
    State* state
    const unsigned char* at
    size_t left


cdef inline const unsigned char* _take(Reader* reader, uint64_t size) noexcept nogil:
    if size > reader.left:
        lua.fail(reader.state, b"Missing bytes in input.")
    reader.at += size
    reader.left -= size
    return reader.at - size


cdef uint64_t _take_number(Reader* reader, int size) noexcept nogil:
    cdef const unsigned char* taken = _take(reader, size)
    cdef uint64_t number = 0
    cdef int at
    for at in range(size):
        number = number << 8 | taken[at]
    return number


cdef void _read_value(Reader* reader) noexcept nogil:
    """Decodes and pushes the next value."""
    cdef int first = _take(reader, 1)[0]
    need_stack(reader.state, 3, b"too many return values at once; use unpack_one or unpack_limit instead.")
    if first < FIXMAP or first >= NEGATIVE_FIXINT:
        lua.pushnumber(reader.state, <signed char> first)
    elif first < FIXARRAY:
        _read_map(reader, first - FIXMAP)
    elif first < FIXSTR:
        _read_array(reader, first - FIXARRAY)
    elif first < NIL:
        _read_string(reader, first - FIXSTR)
    elif first == NIL:
        lua.pushnil(reader.state)
    elif first == FALSE or first == TRUE:
        lua.pushboolean(reader.state, first == TRUE)
    elif FLOAT32 <= first < INT8 + 4:
        lua.pushnumber(reader.state, _read_number(reader, first))
    elif first >= MAP16:
        _read_map(reader, _take_number(reader, 2 << first - MAP16))
    elif first >= ARRAY16:
        _read_array(reader, _take_number(reader, 2 << first - ARRAY16))
    elif first >= STR8:
        _read_string(reader, _take_number(reader, 1 << first - STR8))
    elif BIN8 <= first < BIN8 + 3:
        _read_string(reader, _take_number(reader, 1 << first - BIN8))
    else:
        lua.fail(reader.state, b"Bad data format in input.")


cdef double _read_number(Reader* reader, int first) noexcept nogil:
    cdef int size = 4 << first - FLOAT32 if first < UINT8 else 1 << (first - UINT8) % 4
    cdef uint64_t bits = _take_number(reader, size)
    cdef uint32_t single_bits = <uint32_t> bits
    cdef float single
    cdef double number
    if first == FLOAT32:
        memcpy(&single, &single_bits, 4)
        return single
    if first == FLOAT64:
        memcpy(&number, &bits, 8)
        return number
    if first < INT8:
        return <double> bits
    return <double> (<int64_t> (bits << 64 - 8 * size) >> 64 - 8 * size)


cdef void _read_string(Reader* reader, uint64_t size) noexcept nogil:
    lua.pushlstring(reader.state, <const char*> _take(reader, size), size)


cdef void _read_array(Reader* reader, uint64_t count) noexcept nogil:
    cdef uint64_t at
    lua.createtable(reader.state, <int> min(count, <uint64_t> CAPACITY_MAX), 0)
    for at in range(count):
        _read_value(reader)
        lua.rawseti(reader.state, -2, <int> at + 1)


cdef void _read_map(Reader* reader, uint64_t count) noexcept nogil:
    cdef uint64_t _
    lua.createtable(reader.state, 0, 0)  # grown as in Redis, so that its keys come in the same order
    for _ in range(count):
        _read_value(reader)
        _read_value(reader)
        lua.rawset(reader.state, -3)


cdef int _unpack_some(State* state, ssize_t limit, ssize_t offset) noexcept nogil:
    """Returns the next offset (-1 at the end) and the values; with no limit or offset, just all values."""
    cdef Host* host = host_of(state)
    cdef Reader reader
    cdef size_t size
    cdef const char* text = lua.checklstring(state, 1, &size)
    cdef bint takes_all = not limit and not offset
    cdef int count = 0
    if offset < 0 or limit < 0:
        lua.fail(state, b"Invalid request to unpack with offset of %d and limit of %d.", <int> offset, <int> size)
    if <size_t> offset > size:
        lua.fail(state, b"Start offset %d greater than input length %d.", <int> min(offset, INT32_MAX), <int> size)
    lua.settop(state, 2)
    reader.state, reader.at, reader.left = state, <const unsigned char*> text + offset, size - offset
    while reader.left and (takes_all or count < limit):
        _read_value(&reader)
        count += 1
    if size - offset - reader.left > LONG:
        host.ask(state, host)
    if takes_all:
        return count
    lua.pushnumber(state, <double> (size - reader.left) if reader.left else -1)
    lua.replace(state, 2)
    return count + 1


cdef int _unpack(State* state) noexcept nogil:
    return _unpack_some(state, 0, 0)


cdef int _unpack_one(State* state) noexcept nogil:
    return _unpack_some(state, 1, lua.optinteger(state, 2, 0))


cdef int _unpack_limit(State* state) noexcept nogil:
    cdef ssize_t limit = lua.checkinteger(state, 2)
    return _unpack_some(state, limit, lua.optinteger(state, 3, 0))


cdef void push_cmsgpack(State* state, Host* host) noexcept nogil:
    lua.createtable(state, 0, 0)
    define(state, host, b"pack", _pack)
    define(state, host, b"unpack", _unpack)
    define(state, host, b"unpack_one", _unpack_one)
    define(state, host, b"unpack_limit", _unpack_limit)
    lua.pushstring(state, b"cmsgpack")
    lua.setfield(state, -2, b"_NAME")
    lua.pushstring(state, b"lua-cmsgpack 0.4.0")  # the version whose functions we implement
    lua.setfield(state, -2, b"_VERSION")
    lua.pushstring(state, b"MessagePack for Lua")
    lua.setfield(state, -2, b"_DESCRIPTION")
