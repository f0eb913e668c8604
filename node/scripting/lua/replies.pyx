# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Converts command replies to Lua values, and a script's return value to a reply.

Source: https://redis.io/docs/interact/programmability/lua-api/, "Data type conversion"
"""

from libc.stdint cimport int64_t, uint64_t
from libc.stdlib cimport strtod
from libc.string cimport memcpy

from node.scripting.lua.api cimport (
    BIG_NUMBER, BOOLEAN, DOUBLE, ERR, IS_COUNTED, MAP, NIL, NUMBER, OK, SET, STRING, TABLE, VERBATIM_STRING, Kept, lua, need_stack,
    pop, push_field, push_kept, truncated,
)
from node.engine.core.doubles cimport write_double

cdef enum:
    DEPTH_MAX = 1000  # nesting limit for a script's return value
    FORMAT_BYTES = 3  # of a verbatim string


cdef const char* argument_at(State* state, int position, char* digits, size_t* size) noexcept nogil:
    """Converts a stack value to a command argument; NULL if it is neither a string nor a number."""
    cdef int kind = lua.type(state, position)
    cdef double number
    if kind == STRING:
        return lua.tolstring(state, position, size)
    if kind != NUMBER:
        return NULL
    number = lua.tonumber(state, position)
    size[0] = write_double(digits, 0 if number == 0 else number)  # never -0
    return digits


# From a reply to a value


cdef inline const char* _line_end(const char* text) noexcept nogil:
    while text[0] != c"\r":
        text += 1
    return text


cdef inline void _begin_field(State* state, Host* host, Kept name) noexcept nogil:
    """Pushes a table and the name of its only field; the caller pushes the value and calls `rawset`."""
    lua.createtable(state, 0, 1)
    push_kept(state, host, name)


cdef void push_error(State* state, Host* host, const char* text, size_t size) noexcept nogil:
    _begin_field(state, host, ERR)
    lua.pushlstring(state, text, size)
    lua.rawset(state, -3)


cdef const char* push_reply(State* state, Host* host, const char* reply) noexcept nogil:
    """Pushes the reply at `reply` as a Lua value, and returns the end of the reply."""
    cdef char kind = reply[0]
    cdef const char* text = reply + 1
    cdef bint is_negative
    cdef uint64_t number = 0
    cdef int item
    if kind != c"$" and kind != c":" and kind != c"*":
        return _push_other(state, host, reply)
    is_negative = text[0] == c"-"
    text += is_negative
    while text[0] != c"\r":
        number = number * 10 + text[0] - c"0"
        text += 1
    text += 2
    if kind == c":":
        lua.pushnumber(state, -<double> number if is_negative else <double> number)
    elif is_negative:
        lua.pushboolean(state, False)
    elif kind == c"$":
        lua.pushlstring(state, text, number)
        text += number + 2
    else:
        need_stack(state, 8, b"a deeply nested reply")
        lua.createtable(state, <int> number, 0)
        for item in range(<int> number):
            text = push_reply(state, host, text)
            lua.rawseti(state, -2, item + 1)
    return text


cdef const char* _push_other(State* state, Host* host, const char* reply) noexcept nogil:
    """`push_reply` for statuses, errors and RESP3-only types."""
    cdef char kind = reply[0]
    cdef const char* text = reply + 1
    cdef const char* end = _line_end(text)
    if kind == c"+" or kind == c"(":
        _begin_field(state, host, OK if kind == c"+" else BIG_NUMBER)
        lua.pushlstring(state, text, end - text)
    elif kind == c"-":
        push_error(state, host, text, end - text)
        push_kept(state, host, IS_COUNTED)
        lua.pushboolean(state, True)
    elif kind == c",":
        _begin_field(state, host, DOUBLE)
        lua.pushnumber(state, strtod(text, NULL))
    elif kind == c"_":
        lua.pushnil(state)
        return end + 2
    elif kind == c"#":
        lua.pushboolean(state, text[0] == c"t")
        return end + 2
    else:
        return _push_counted(state, host, kind, <int64_t> strtod(text, NULL), end + 2)
    lua.rawset(state, -3)
    return end + 2


cdef const char* _push_counted(State* state, Host* host, char kind, int64_t count, const char* text) noexcept nogil:
    """`push_reply` for a verbatim string, set, map or attributes, whose content starts at `text`."""
    cdef int64_t _
    need_stack(state, 8, b"a deeply nested reply")
    _begin_field(state, host, VERBATIM_STRING if kind == c"=" else SET if kind == c"~" else MAP)
    lua.createtable(state, 0, 0)
    if kind == c"=":
        lua.pushlstring(state, text, FORMAT_BYTES)
        lua.setfield(state, -2, b"format")
        lua.pushlstring(state, text + FORMAT_BYTES + 1, count - FORMAT_BYTES - 1)
        lua.setfield(state, -2, b"string")
        text += count + 2
        count = 0
    for _ in range(count):
        text = push_reply(state, host, text)
        if kind == c"~":
            lua.pushboolean(state, True)
        else:
            text = push_reply(state, host, text)
        if lua.type(state, -2) == NIL:
            pop(state, 2)
        else:
            lua.rawset(state, -3)
    lua.rawset(state, -3)
    if kind != c"|":
        return text
    pop(state, 1)  # scripts see no attributes
    return push_reply(state, host, text)


# From a value to a reply


cdef struct Writing:
    State* state
    Host* host
    size_t end  # the output offset that the reply may not exceed
    int depth


cdef Written write_reply(State* state, Host* host, Request out) noexcept nogil:
    """Replies with the value on top of the stack. Any result but WHOLE leaves a partial reply."""
    cdef Writing writing
    writing.state, writing.host, writing.end, writing.depth = state, host, out.out_bytes + host.capacity_bytes, 0
    out.may_cut = True
    written = _write(&writing, out)
    out.may_cut = False
    return TOO_LONG if out.is_cut else written


cdef Written _write(Writing* writing, Request out) noexcept nogil:
    cdef State* state = writing.state
    cdef int top, kind = lua.type(state, -1)
    cdef const char* text
    cdef size_t size
    cdef Written written
    if out.out_bytes > writing.end or out.is_cut:
        return TOO_LONG  # a table may contain itself, or appear many times in others
    if kind == STRING:
        text = lua.tolstring(state, -1, &size)
        out.reply_bulk(text, size)
    elif kind == NUMBER:
        out.reply_integer(truncated(lua.tonumber(state, -1)))
    elif kind == BOOLEAN:
        _write_boolean(out, lua.toboolean(state, -1), writing.host.speaks_resp3)
    elif kind != TABLE:
        out.reply_null()
    elif writing.depth == DEPTH_MAX or not lua.checkstack(state, 8):
        return TOO_DEEP
    else:
        top = lua.gettop(state)
        writing.depth += 1
        written = _write_table(writing, out, top)
        writing.depth -= 1
        lua.settop(state, top)
        return written
    return COMPLETE


cdef void _write_boolean(Request out, bint value, bint speaks_resp3) noexcept nogil:
    if speaks_resp3 and out.version == 3:
        out.reply(b"#t\r\n" if value else b"#f\r\n", 4)
    elif value or speaks_resp3:
        out.reply_integer(value)
    else:
        out.reply_null()


cdef Written _write_table(Writing* writing, Request out, int table) noexcept nogil:
    """Writes the table at stack index `table`. Leaves the inspected values on the stack."""
    cdef State* state = writing.state
    cdef Host* host = writing.host
    cdef int name, kind
    for name in range(ERR, SET + 1):
        kind = push_field(state, host, table, <Kept> name)
        if kind == STRING and (name == ERR or name == OK or name == BIG_NUMBER):
            _write_line(state, out, c"-" if name == ERR else c"+" if name == OK else c"(")
            return COMPLETE
        if kind == NUMBER and name == DOUBLE:
            out.reply_double(lua.tonumber(state, -1))
            return COMPLETE
        if kind == TABLE and name == VERBATIM_STRING and _write_verbatim(state, out):
            return COMPLETE
        if kind == TABLE and (name == MAP or name == SET):
            return _write_pairs(writing, out, name == MAP)
        lua.settop(state, table)
    return _write_array(writing, out)


cdef void _write_line(State* state, Request out, char kind) noexcept nogil:
    """Writes the string on top of the stack, replacing line breaks with spaces."""
    cdef size_t at, size
    cdef const char* text = lua.tolstring(state, -1, &size)
    cdef char* line
    if kind == c"(" and out.version == 2:
        out.reply_length(c"$", size)
    else:
        out.reply(&kind, 1)
    out.reply(text, size)
    if out.is_cut:
        return
    line = out.out + out.out_bytes - size
    for at in range(size):
        if line[at] == c"\r" or line[at] == c"\n":
            line[at] = c" "
    out.reply(b"\r\n", 2)


cdef bint _write_verbatim(State* state, Request out) noexcept nogil:
    """Writes the table on top of the stack as a verbatim string; False if it does not describe one."""
    cdef size_t size, format_size
    cdef const char* text
    cdef const char* kind
    cdef char[FORMAT_BYTES + 1] head
    lua.pushstring(state, b"format")
    lua.rawget(state, -2)
    lua.pushstring(state, b"string")
    lua.rawget(state, -3)
    if lua.type(state, -2) != STRING or lua.type(state, -1) != STRING:
        return False
    kind, text = lua.tolstring(state, -2, &format_size), lua.tolstring(state, -1, &size)
    if out.version == 2:
        out.reply_bulk(text, size)
        return True
    memcpy(head, b"   :", sizeof(head))
    memcpy(head, kind, min(format_size, <size_t> FORMAT_BYTES))
    out.reply_length(c"=", sizeof(head) + size)
    out.reply(head, sizeof(head))
    out.reply(text, size)
    out.reply(b"\r\n", 2)
    return True


cdef Written _write_pairs(Writing* writing, Request out, bint is_map) noexcept nogil:
    """Writes the keys of the table on top of the stack, and for a map also the values."""
    cdef State* state = writing.state
    cdef size_t head = out.out_bytes
    cdef int64_t count = 0
    cdef Written written
    lua.pushnil(state)
    while lua.next(state, -2):
        lua.pushvalue(state, -2)
        written = _write(writing, out)
        pop(state, 1)
        if is_map and written == COMPLETE:
            written = _write(writing, out)
        if written != COMPLETE:
            return written
        pop(state, 1)
        count += 1
    if out.version == 3:
        out.put_head(head, c"%" if is_map else c"~", count)
    else:
        out.put_head(head, c"*", count * (1 + is_map))
    return COMPLETE


cdef Written _write_array(Writing* writing, Request out) noexcept nogil:
    """Writes the elements of the table on top of the stack, up to the first nil."""
    cdef State* state = writing.state
    cdef size_t head = out.out_bytes
    cdef int count = 0
    cdef Written written
    while True:
        lua.rawgeti(state, -1, count + 1)
        if lua.type(state, -1) == NIL:
            out.put_head(head, c"*", count)
            return COMPLETE
        written = _write(writing, out)
        if written != COMPLETE:
            return written
        pop(state, 1)
        count += 1
