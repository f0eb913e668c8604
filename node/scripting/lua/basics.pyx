# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Lua's built-in functions as scripts see them: guards that sandbox.lua puts before some, and replacements.

A guard runs the guarded function in its own frame, so errors name the same function and script line as they
would without it. Lua's instruction count triggers the abort check, but does not advance inside a C function.
A backtracking search may take a second, and a loop of them could run for hours, so the guards count calls.
"""

from libc.math cimport floor
from libc.stdint cimport INT32_MAX, int64_t, uint32_t, uint64_t

from node.scripting.lua.api cimport (
    ALL_RESULTS, ERR, FIRST_UPVALUE, LONG, NIL, SECOND_UPVALUE, STRING, TABLE, THIRD_UPVALUE, WRAPPED, define, fail_with, host_of, lua,
    need_stack, pop, push_field, push_kept,
)

ctypedef int (*Plain)(State*) noexcept nogil

cdef enum:
    STEPS_MAX = 16  # calls between two abort checks
    SEED_LOW = 0x330E  # of drand48
    MATCH_UPVALUES = 3  # of the function that string.gmatch returns


cdef inline int _go_on(State* state, int upvalue) noexcept nogil:
    """Runs the guarded function."""
    return (<Plain> lua.touserdata(state, upvalue))(state)


cdef inline void _step(State* state, Host* host, bint is_long) noexcept nogil:
    host.steps += 1
    if is_long or host.steps >= STEPS_MAX:
        host.steps = 0
        host.ask(state, host)


cdef bint _push_wrapped(State* state) noexcept nogil:
    """If the first argument is a read-only wrapper, pushes the wrapped table and returns True."""
    if lua.type(state, 1) != TABLE or not lua.getmetatable(state, 1):
        return False
    push_kept(state, host_of(state), WRAPPED)
    lua.pushvalue(state, 1)
    lua.rawget(state, -2)
    if lua.type(state, -1) == NIL:
        pop(state, 3)
        return False
    lua.replace(state, -3)
    pop(state, 1)
    return True


cdef int _counted(State* state) noexcept nogil:
    """Guard for a function whose time grows with the length of its first argument."""
    cdef int kind = lua.type(state, 1)
    _step(state, host_of(state), (kind == STRING or kind == TABLE) and lua.objlen(state, 1) > LONG)
    return _go_on(state, SECOND_UPVALUE)


cdef int _writing(State* state) noexcept nogil:
    """Guard for a function that modifies a table and bypasses its metatable."""
    if _push_wrapped(state):
        fail_with(state, b"Attempt to modify a readonly table")
    return _counted(state)


cdef int _reading(State* state) noexcept nogil:
    """Guard for a function that reads a table and bypasses its metatable."""
    if _push_wrapped(state):
        lua.replace(state, 1)
    return _go_on(state, SECOND_UPVALUE)


cdef int _repeating(State* state) noexcept nogil:
    """Guard for string.rep, which loops up to its second argument even for an empty string."""
    cdef size_t size
    lua.checklstring(state, 1, &size)
    _step(state, host_of(state), <double> lua.checkinteger(state, 2) * size > LONG)
    if not size:
        lua.settop(state, 1)
        return 1
    return _go_on(state, SECOND_UPVALUE)


cdef int _matching(State* state) noexcept nogil:
    """Guard for string.gmatch: counts calls of its iterator. Our upvalues follow the iterator's own."""
    cdef int upvalue
    _go_on(state, SECOND_UPVALUE)
    for upvalue in range(1, MATCH_UPVALUES + 1):
        lua.getupvalue(state, -upvalue, upvalue)
    lua.pushvalue(state, FIRST_UPVALUE)
    lua.pushlightuserdata(state, lua.tocfunction(state, -MATCH_UPVALUES - 2))
    lua.pushcclosure(state, _next_match, MATCH_UPVALUES + 2)
    return 1


cdef int _next_match(State* state) noexcept nogil:
    _step(state, <Host*> lua.touserdata(state, FIRST_UPVALUE - MATCH_UPVALUES), False)
    return _go_on(state, SECOND_UPVALUE - MATCH_UPVALUES)


cdef int _guard(State* state) noexcept nogil:
    """Wraps the given C function in the guard that is this closure's upvalue."""
    lua.pushvalue(state, FIRST_UPVALUE)
    lua.pushlightuserdata(state, lua.tocfunction(state, 1))
    lua.pushcclosure(state, <Plain> lua.touserdata(state, SECOND_UPVALUE), 2)
    return 1


cdef int _call_upvalue(State* state) noexcept nogil:
    lua.pushvalue(state, FIRST_UPVALUE)
    lua.insert(state, 1)
    lua.call(state, lua.gettop(state) - 1, ALL_RESULTS)
    return lua.gettop(state)


cdef int _framed(State* state) noexcept nogil:
    """Wraps the given Lua function in a C function.

    Unless `f` is a C function, the tail call `return f(…)` drops the caller's frame and so the error's line.
    """
    lua.pushcclosure(state, _call_upvalue, 1)
    return 1


cdef int _pairs(State* state) noexcept nogil:
    """The upvalues are Lua's `next` and the guarded `next`, so that a wrapped table is never exposed."""
    lua.checktype(state, 1, TABLE)
    lua.pushvalue(state, THIRD_UPVALUE if _push_wrapped(state) else SECOND_UPVALUE)
    lua.pushvalue(state, 1)
    lua.pushnil(state)
    return 3


cdef int _pairs_with(State* state) noexcept nogil:
    lua.pushvalue(state, FIRST_UPVALUE)
    lua.insert(state, 1)
    lua.pushcclosure(state, _pairs, 3)
    return 1


cdef int _unpack(State* state) noexcept nogil:
    """Replaces Lua's unpack, which counts in 32 bits and writes beyond its stack on overflow."""
    cdef int first, last
    cdef int64_t at, count
    lua.checktype(state, 1, TABLE)
    first = <int> lua.optinteger(state, 2, 1)
    last = <int> lua.optinteger(state, 3, lua.objlen(state, 1))
    count = max(<int64_t> last - first + 1, 0)
    if count > INT32_MAX or not lua.checkstack(state, <int> count):
        lua.fail(state, b"too many results to unpack")
    for at in range(count):
        lua.rawgeti(state, 1, <int> (first + at))
    return <int> count


cdef int _pcall(State* state) noexcept nogil:
    """pcall, except that the script gets only the text of an error reply."""
    cdef bint has_failed
    lua.checkany(state, 1)
    has_failed = lua.pcall(state, lua.gettop(state) - 1, ALL_RESULTS, 0) != 0
    need_stack(state, 2, b"too many results")
    if has_failed and lua.type(state, 1) == TABLE:
        if push_field(state, host_of(state), 1, ERR) == STRING:
            lua.replace(state, 1)
        lua.settop(state, 1)
    lua.pushboolean(state, not has_failed)
    lua.insert(state, 1)
    return lua.gettop(state)


cdef int _random(State* state) noexcept nogil:
    """math.random with the sequence of lrand48, which is the same on every machine."""
    cdef Host* host = host_of(state)
    cdef int count = lua.gettop(state)
    cdef double fraction, low = 1, high
    host.random = (host.random * <uint64_t> 0x5DEECE66D + 0xB) & ((<uint64_t> 1 << 48) - 1)
    fraction = <double> ((host.random >> 17) % INT32_MAX) / INT32_MAX
    if not count:
        lua.pushnumber(state, fraction)
        return 1
    if count > 2:
        lua.fail(state, b"wrong number of arguments")
    if count == 2:
        low = lua.checkinteger(state, 1)
    high = lua.checkinteger(state, count)
    if low > high:
        lua.argerror(state, count, b"interval is empty")
    lua.pushnumber(state, floor(fraction * (high - low + 1)) + low)
    return 1


cdef inline void _seed(Host* host, uint32_t seed) noexcept nogil:
    host.random = <uint64_t> seed << 16 | SEED_LOW


cdef int _randomseed(State* state) noexcept nogil:
    _seed(host_of(state), <uint32_t> lua.checkinteger(state, 1))
    return 0


cdef void _define_guard(State* state, Host* host, const char* name, Plain guard) noexcept nogil:
    lua.pushlightuserdata(state, host)
    lua.pushlightuserdata(state, <void*> guard)
    lua.pushcclosure(state, _guard, 2)
    lua.setfield(state, -2, name)


cdef void define_basics(State* state, Host* host) noexcept nogil:
    """Adds these functions to the table on top of the stack, for sandbox.lua."""
    _seed(host, 0x1234ABCD)
    _define_guard(state, host, b"counted", _counted)
    _define_guard(state, host, b"writing", _writing)
    _define_guard(state, host, b"reading", _reading)
    _define_guard(state, host, b"repeating", _repeating)
    _define_guard(state, host, b"matching", _matching)
    define(state, host, b"framed", _framed)
    define(state, host, b"pairs_with", _pairs_with)
    define(state, host, b"unpack", _unpack)
    define(state, host, b"pcall", _pcall)
    define(state, host, b"random", _random)
    define(state, host, b"randomseed", _randomseed)
