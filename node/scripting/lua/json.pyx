# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""`cjson`: JSON encoding and decoding as in Redis scripts, with the same options and errors.

Source: https://kyne.com.au/~mark/software/lua-cjson-manual.html; RFC 8259
"""

from libc.math cimport floor, isfinite, isnan, signbit
from libc.stdint cimport INT32_MAX, int64_t, uint64_t
from libc.stdio cimport snprintf
from libc.stdlib cimport strtod
from libc.string cimport strchr, strncasecmp, strncmp

from node.scripting.lua.api cimport (
    BOOLEAN, LONG, NIL, NUMBER, POINTER, SECOND_UPVALUE, STRING, TABLE, Function, add_text, define, host_of, lua, more_text, pop,
    push_text,
)
from node.engine.core.numbers cimport write_integer

cdef enum:
    PRECISION_MAX = 14
    NUMBER_BYTES_MAX = 32
    ESCAPE_BYTES_MAX = 6
    PIECE_BYTES = 1024  # strings are escaped in chunks of this size, with one reservation per chunk
    EXACT_DIGITS = 15  # a double holds any integer of this many digits exactly
    AS_NULL = 2  # third value of `encode_invalid_numbers`, besides off and on

cdef const char* ARRAY_MARK = b"__is_cjson_array"
cdef const char* ESCAPED = b'"\\/\b\f\n\r\t'
cdef const char* ESCAPES = b'"\\/bfnrt'


cdef struct Options:
    bint is_shared  # shared by all scripts, so a setting lasts only for the current run
    uint64_t run
    int encode_max_depth, decode_max_depth, precision
    int converts_sparse, sparse_ratio, sparse_safe
    int encodes_invalid, decodes_invalid
    int marks_arrays  # so that an empty array is encoded as an array again
    int keeps_buffer  # has no effect


cdef void _set_defaults(Options* options) noexcept nogil:
    options.encode_max_depth = options.decode_max_depth = 1000
    options.precision, options.sparse_ratio, options.sparse_safe = PRECISION_MAX, 2, 10
    options.converts_sparse = options.encodes_invalid = options.marks_arrays = False
    options.decodes_invalid = options.keeps_buffer = True


cdef Options* _options(State* state) noexcept nogil:
    cdef Options* options = <Options*> lua.touserdata(state, SECOND_UPVALUE)
    if options.is_shared and options.run != host_of(state).run:
        options.run = host_of(state).run
        _set_defaults(options)
    return options


cdef struct Job:
    State* state
    Host* host
    const Options* options
    int depth
    # While reading
    const char* start
    const char* at
    const char* found  # the name of the token before `at`, or its error
    const char* token  # the start of that token


cdef void _begin(Job* job, State* state) noexcept nogil:
    if lua.gettop(state) != 1:
        lua.argerror(state, 1, b"expected 1 argument")
    job.state, job.host, job.options, job.depth = state, host_of(state), _options(state), 0
    job.host.text.size = 0


# Writing


cdef int _encode(State* state) noexcept nogil:
    cdef Job job
    _begin(&job, state)
    _put_value(&job)
    return push_text(state, job.host)


cdef inline void _put(Job* job, char letter) noexcept nogil:
    more_text(job.state, job.host, 1)[0] = letter
    job.host.text.size += 1


cdef void _reject(Job* job, int position, const char* why) noexcept nogil:
    lua.fail(job.state, b"Cannot serialise %s: %s", lua.type_name(job.state, lua.type(job.state, position)), why)


cdef void _put_value(Job* job) noexcept nogil:
    """Encodes the value on top of the stack."""
    cdef State* state = job.state
    cdef int kind = lua.type(state, -1)
    if kind == STRING:
        _put_string(job, -1)
    elif kind == NUMBER:
        _put_number(job, -1)
    elif kind == TABLE:
        _put_table(job)
    elif kind == BOOLEAN and lua.toboolean(state, -1):
        add_text(state, job.host, b"true", 4)
    elif kind == BOOLEAN:
        add_text(state, job.host, b"false", 5)
    elif kind == NIL or kind == POINTER:
        add_text(state, job.host, b"null", 4)
    else:
        _reject(job, -1, b"type not supported")


cdef void _put_string(Job* job, int position) noexcept nogil:
    cdef size_t at, size, piece
    cdef const char* text = lua.tolstring(job.state, position, &size)
    cdef char* out
    cdef unsigned char letter
    _put(job, c'"')
    while size:
        piece = min(size, <size_t> PIECE_BYTES)
        out = more_text(job.state, job.host, piece * ESCAPE_BYTES_MAX + 1)
        for at in range(piece):
            letter = text[at]
            if letter >= 32 and letter != c'"' and letter != c"\\" and letter != c"/" and letter != 127:
                out[0] = letter
                out += 1
            elif letter and strchr(ESCAPED, letter) != NULL:
                out[0], out[1] = c"\\", ESCAPES[strchr(ESCAPED, letter) - ESCAPED]
                out += 2
            else:
                out += snprintf(out, ESCAPE_BYTES_MAX + 1, "\\u%04x", letter)
        job.host.text.size = out - job.host.text.start
        text += piece
        size -= piece
    _put(job, c'"')


cdef void _put_number(Job* job, int position) noexcept nogil:
    cdef double number = lua.tonumber(job.state, position)
    cdef char* out = more_text(job.state, job.host, NUMBER_BYTES_MAX)
    if job.options.precision == PRECISION_MAX and -1e14 < number < 1e14 and number == <double> <int64_t> number:
        if number or not signbit(number):
            job.host.text.size += write_integer(out, <int64_t> number)
            return
    if not isfinite(number) and not job.options.encodes_invalid:
        _reject(job, position, b"must not be NaN or Inf")
    elif not isfinite(number) and job.options.encodes_invalid == AS_NULL:
        add_text(job.state, job.host, b"null", 4)
    elif isnan(number):
        add_text(job.state, job.host, b"nan", 3)
    else:
        job.host.text.size += snprintf(out, NUMBER_BYTES_MAX, "%.*g", job.options.precision, number)


cdef void _put_table(Job* job) noexcept nogil:
    cdef State* state = job.state
    cdef int at, length
    job.depth += 1
    if job.depth > job.options.encode_max_depth or not lua.checkstack(state, 6):
        lua.fail(state, b"Cannot serialise, excessive nesting (%d)", job.depth)
    length = _array_length(job)
    if length < 0:
        _put_object(job)
    else:
        _put(job, c"[")
        for at in range(length):
            if at:
                _put(job, c",")
            lua.rawgeti(state, -1, at + 1)
            _put_value(job)
            pop(state, 1)
        _put(job, c"]")
    job.depth -= 1


cdef int _array_length(Job* job) noexcept nogil:
    """The length of the table on top of the stack; -1 if it is encoded as an object."""
    cdef State* state = job.state
    cdef const Options* options = job.options
    cdef double key, largest = 0, count = 0
    cdef bint is_marked
    if lua.getmetatable(state, -1):
        lua.pushstring(state, ARRAY_MARK)
        lua.rawget(state, -2)
        is_marked = lua.toboolean(state, -1)
        pop(state, 2)
        if is_marked:
            return <int> lua.objlen(state, -1)
    lua.pushnil(state)
    while lua.next(state, -2):
        key = lua.tonumber(state, -2) if lua.type(state, -2) == NUMBER else 0
        if key < 1 or key != floor(key):
            pop(state, 2)
            return -1
        largest = max(largest, key)
        count += 1
        pop(state, 1)
    if options.sparse_ratio and largest > count * options.sparse_ratio and largest > options.sparse_safe:
        if not options.converts_sparse:
            _reject(job, -1, b"excessively sparse array")
        return -1
    return <int> min(largest, <double> INT32_MAX) if count else -1


cdef void _put_object(Job* job) noexcept nogil:
    cdef State* state = job.state
    cdef bint is_first = True
    cdef int kind
    _put(job, c"{")
    lua.pushnil(state)
    while lua.next(state, -2):
        if not is_first:
            _put(job, c",")
        is_first = False
        kind = lua.type(state, -2)
        if kind == STRING:
            _put_string(job, -2)
        elif kind == NUMBER:
            _put(job, c'"')
            _put_number(job, -2)
            _put(job, c'"')
        else:
            _reject(job, -2, b"table key must be a number or string")
        _put(job, c":")
        _put_value(job)
        pop(state, 1)
    _put(job, c"}")


# Reading. Lua strings are NUL-terminated, and the first NUL byte anywhere ends the text.

cdef enum:  # tokens; punctuation characters are their own tokens
    END = 0
    A_STRING = 1
    A_SCALAR = 2  # a number, true, false or null
    WRONG = 3


cdef int _decode(State* state) noexcept nogil:
    cdef Job job
    cdef size_t size
    _begin(&job, state)
    job.start = job.at = lua.checklstring(state, 1, &size)
    if size >= 2 and (not job.start[0] or not job.start[1]):
        lua.fail(state, b"JSON parser does not support UTF-16 or UTF-32")
    _read_value(&job, _next_token(&job))
    if _next_token(&job) != END:
        _expected(&job, b"the end")
    if size > LONG:
        job.host.ask(state, job.host)
    return 1


cdef void _expected(Job* job, const char* what) noexcept nogil:
    lua.fail(job.state, b"Expected %s but found %s at character %d", what, job.found, <int> (job.token - job.start + 1))


cdef inline int _found(Job* job, int token, const char* name, size_t size) noexcept nogil:
    job.found = name
    job.at += size
    return token


cdef int _wrong(Job* job, const char* what, const char* where) noexcept nogil:
    job.found, job.token = what, where
    return WRONG


cdef int _next_token(Job* job) noexcept nogil:
    """Reads the next token, and pushes its value if it is a string or a scalar."""
    cdef const char* at = job.at
    cdef char first
    while at[0] == c" " or at[0] == c"\n" or at[0] == c"\t" or at[0] == c"\r":
        at += 1
    job.token = job.at = at
    first = at[0]
    if first == c'"':
        return _read_string(job)
    elif first == c":":
        return _found(job, first, b"T_COLON", 1)
    elif first == c",":
        return _found(job, first, b"T_COMMA", 1)
    elif first == c"{" or first == c"[":
        return _found(job, first, b"T_OBJ_BEGIN" if first == c"{" else b"T_ARR_BEGIN", 1)
    elif first == c"}" or first == c"]":
        return _found(job, first, b"T_OBJ_END" if first == c"}" else b"T_ARR_END", 1)
    elif first == c"-" or c"0" <= first <= c"9":
        if not job.options.decodes_invalid and _is_invalid_number(at):
            return _wrong(job, b"invalid number", at)
        return _read_number(job)
    elif not first:
        return _found(job, END, b"T_END", 0)
    elif strncmp(at, b"true", 4) == 0 or strncmp(at, b"false", 5) == 0:
        lua.pushboolean(job.state, first == c"t")
        return _found(job, A_SCALAR, b"T_BOOLEAN", 4 if first == c"t" else 5)
    elif strncmp(at, b"null", 4) == 0:
        lua.pushlightuserdata(job.state, NULL)
        return _found(job, A_SCALAR, b"T_NULL", 4)
    elif job.options.decodes_invalid and _is_invalid_number(at):
        return _read_number(job)
    return _wrong(job, b"invalid token", at)


cdef bint _is_invalid_number(const char* at) noexcept nogil:
    """Whether this number is valid in C but not JSON: leading plus or zeros, hexadecimal, or not finite."""
    if at[0] == c"+":
        return True
    at += at[0] == c"-"
    if at[0] == c"0":
        return at[1] | 0x20 == c"x" or c"0" <= at[1] <= c"9"
    return strncasecmp(at, b"inf", 3) == 0 or strncasecmp(at, b"nan", 3) == 0


cdef int _read_number(Job* job) noexcept nogil:
    cdef const char* digits = job.at + (job.at[0] == c"-")
    cdef const char* end = digits
    cdef int64_t integral = 0
    cdef double number
    while c"0" <= end[0] <= c"9" and end - digits < EXACT_DIGITS:
        integral = integral * 10 + end[0] - c"0"
        end += 1
    if end != digits and (end[0] == c"," or end[0] == c"}" or end[0] == c"]"):
        number = <double> integral if digits == job.at else -<double> integral
    else:
        number = strtod(job.at, <char**> &end)
        if end == job.at:
            return _wrong(job, b"invalid number", end)
    lua.pushnumber(job.state, number)
    return _found(job, A_SCALAR, b"T_NUMBER", end - job.at)


cdef int _read_string(Job* job) noexcept nogil:
    cdef const char* plain = job.at + 1  # start of the text after the last escape
    cdef const char* at = plain
    cdef Host* host = job.host
    host.text.size = 0
    while at[0] != c'"':
        if not at[0]:
            return _wrong(job, b"unexpected end of string", at)
        if at[0] != c"\\":
            at += 1
            continue
        add_text(job.state, host, plain, at - plain)
        if at[1] == c"u":
            plain = _read_code_point(job, at)
            if plain == NULL:
                return _wrong(job, b"invalid unicode escape code", at)
        elif at[1] and strchr(ESCAPES, at[1]) != NULL:
            _put(job, ESCAPED[strchr(ESCAPES, at[1]) - ESCAPES])
            plain = at + 2
        else:
            return _wrong(job, b"invalid escape code", at)
        at = plain
    if host.text.size:
        add_text(job.state, host, plain, at - plain)
        lua.pushlstring(job.state, host.text.start, host.text.size)
    else:
        lua.pushlstring(job.state, plain, at - plain)
    return _found(job, A_STRING, b"T_STRING", at + 1 - job.at)


cdef int _code_unit(const char* escape) noexcept nogil:
    """The value of an escape with `u` and four hex digits; -1 for anything else."""
    cdef int at, unit = 0
    if escape[0] != c"\\" or escape[1] != c"u":
        return -1
    for at in range(2, ESCAPE_BYTES_MAX):
        if c"0" <= escape[at] <= c"9":
            unit = unit * 16 + escape[at] - c"0"
        elif c"a" <= escape[at] | 0x20 <= c"f":
            unit = unit * 16 + (escape[at] | 0x20) - c"a" + 10
        else:
            return -1
    return unit


cdef const char* _read_code_point(Job* job, const char* escape) noexcept nogil:
    """Appends the code point to the text as UTF-8; returns the end of its escapes, or NULL if invalid."""
    cdef int at, size, low, code = _code_unit(escape)
    cdef unsigned char[4] encoded
    if code < 0 or 0xDC00 <= code < 0xE000:
        return NULL
    if 0xD800 <= code < 0xDC00:
        escape += ESCAPE_BYTES_MAX
        low = _code_unit(escape)
        if not 0xDC00 <= low < 0xE000:
            return NULL
        code = 0x10000 + ((code - 0xD800) << 10) + low - 0xDC00
    size = 1 if code < 0x80 else 2 if code < 0x800 else 3 if code < 0x10000 else 4
    for at in range(size - 1, 0, -1):
        encoded[at] = 0x80 | code & 0x3F
        code >>= 6
    encoded[0] = code if size == 1 else 0xFF00 >> size | code
    add_text(job.state, job.host, encoded, size)
    return escape + ESCAPE_BYTES_MAX


cdef void _read_value(Job* job, int token) noexcept nogil:
    """Reads the value that starts with `token` and leaves it on the stack."""
    if token == A_STRING or token == A_SCALAR:
        return
    if token != c"{" and token != c"[":
        _expected(job, b"value")
    job.depth += 1
    if job.depth > job.options.decode_max_depth or not lua.checkstack(job.state, 6):
        lua.fail(job.state, b"Found too many nested data structures (%d) at character %d", job.depth, <int> (job.at - job.start))
    lua.createtable(job.state, 0, 0)
    if token == c"{":
        _read_object(job)
    else:
        _read_array(job)
    job.depth -= 1


cdef void _read_object(Job* job) noexcept nogil:
    cdef int token = _next_token(job)
    if token == c"}":
        return
    while True:
        if token != A_STRING:
            _expected(job, b"object key string")
        if _next_token(job) != c":":
            _expected(job, b"colon")
        _read_value(job, _next_token(job))
        lua.rawset(job.state, -3)
        token = _next_token(job)
        if token == c"}":
            return
        if token != c",":
            _expected(job, b"comma or object end")
        token = _next_token(job)


cdef void _read_array(Job* job) noexcept nogil:
    cdef int token, count = 0
    if job.options.marks_arrays:
        lua.createtable(job.state, 0, 1)
        lua.pushboolean(job.state, True)
        lua.setfield(job.state, -2, ARRAY_MARK)
        lua.setmetatable(job.state, -2)
    token = _next_token(job)
    if token == c"]":
        return
    while True:
        _read_value(job, token)
        count += 1
        lua.rawseti(job.state, -2, count)
        token = _next_token(job)
        if token == c"]":
            return
        if token != c",":
            _expected(job, b"comma or array end")
        token = _next_token(job)


# Options: each function sets the options it is given, and returns all of its options.


cdef Options* _options_of(State* state, int most) noexcept nogil:
    if lua.gettop(state) > most:
        lua.argerror(state, most + 1, b"found too many arguments")
    lua.settop(state, most)
    return _options(state)


cdef int _number_option(State* state, int position, int* option, int least, int most) noexcept nogil:
    cdef ssize_t given
    if lua.type(state, position) != NIL:
        given = lua.checkinteger(state, position)
        if not least <= given <= most:
            lua.argerror(state, 1, lua.pushfstring(state, b"expected integer between %d and %d", least, most))
        option[0] = <int> given
    lua.pushnumber(state, option[0])
    return 1


cdef int _switch(State* state, int* option, bint may_be_null) noexcept nogil:
    cdef const char* names[4]
    names[0], names[1], names[<int> AS_NULL], names[2 + may_be_null] = b"off", b"on", b"null", NULL
    if lua.type(state, 1) == BOOLEAN:
        option[0] = lua.toboolean(state, 1)
    elif lua.type(state, 1) != NIL:
        option[0] = lua.checkoption(state, 1, NULL, names)
    if option[0] == AS_NULL:
        lua.pushstring(state, b"null")
    else:
        lua.pushboolean(state, option[0])
    return 1


cdef int _encode_sparse_array(State* state) noexcept nogil:
    cdef Options* options = _options_of(state, 3)
    _switch(state, &options.converts_sparse, False)
    _number_option(state, 2, &options.sparse_ratio, 0, INT32_MAX)
    _number_option(state, 3, &options.sparse_safe, 0, INT32_MAX)
    return 3


cdef int _encode_max_depth(State* state) noexcept nogil:
    return _number_option(state, 1, &_options_of(state, 1).encode_max_depth, 1, INT32_MAX)


cdef int _decode_max_depth(State* state) noexcept nogil:
    return _number_option(state, 1, &_options_of(state, 1).decode_max_depth, 1, INT32_MAX)


cdef int _encode_number_precision(State* state) noexcept nogil:
    return _number_option(state, 1, &_options_of(state, 1).precision, 1, PRECISION_MAX)


cdef int _encode_keep_buffer(State* state) noexcept nogil:
    return _switch(state, &_options_of(state, 1).keeps_buffer, False)


cdef int _encode_invalid_numbers(State* state) noexcept nogil:
    return _switch(state, &_options_of(state, 1).encodes_invalid, True)


cdef int _decode_invalid_numbers(State* state) noexcept nogil:
    return _switch(state, &_options_of(state, 1).decodes_invalid, False)


cdef int _decode_array_with_array_mt(State* state) noexcept nogil:
    return _switch(state, &_options_of(state, 1).marks_arrays, False)


cdef int _new(State* state) noexcept nogil:
    push_cjson(state, host_of(state), False)
    return 1


cdef void _define(State* state, Host* host, const char* name, Function function) noexcept nogil:
    """Adds a function to the table on top of the stack, with the options below the table as an upvalue."""
    lua.pushlightuserdata(state, host)
    lua.pushvalue(state, -3)
    lua.pushcclosure(state, function, 2)
    lua.setfield(state, -2, name)


cdef void push_cjson(State* state, Host* host, bint is_shared) noexcept nogil:
    """Pushes the library, with options of its own."""
    cdef Options* options = <Options*> lua.newuserdata(state, sizeof(Options))
    options.is_shared, options.run = is_shared, host.run
    _set_defaults(options)
    lua.createtable(state, 0, 0)
    _define(state, host, b"encode", _encode)
    _define(state, host, b"decode", _decode)
    _define(state, host, b"encode_sparse_array", _encode_sparse_array)
    _define(state, host, b"encode_max_depth", _encode_max_depth)
    _define(state, host, b"decode_max_depth", _decode_max_depth)
    _define(state, host, b"encode_number_precision", _encode_number_precision)
    _define(state, host, b"encode_keep_buffer", _encode_keep_buffer)
    _define(state, host, b"encode_invalid_numbers", _encode_invalid_numbers)
    _define(state, host, b"decode_invalid_numbers", _decode_invalid_numbers)
    _define(state, host, b"decode_array_with_array_mt", _decode_array_with_array_mt)
    define(state, host, b"new", _new)
    lua.pushlightuserdata(state, NULL)
    lua.setfield(state, -2, b"null")
    lua.pushstring(state, b"cjson")
    lua.setfield(state, -2, b"_NAME")
    lua.pushstring(state, b"2.1.0")  # the version whose functions and options we implement
    lua.setfield(state, -2, b"_VERSION")
    lua.replace(state, -2)
