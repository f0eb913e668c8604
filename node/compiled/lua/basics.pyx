# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Lua's own functions as scripts get them: with what sandbox.lua has to ask before some, and with others in place of a few.

A guard runs the function that it guards in its own frame, so that errors name it and the line of the script as they would without.
Lua's count of instructions, which asks whether a script shall end, stands still inside of a function in C. A search that
backtracks may take a second, and a loop of them would go on for hours: so the guards count, too.
"""

from libc.math cimport floor
from libc.stdint cimport INT32_MAX, int64_t, uint32_t, uint64_t

from node.compiled.lua.api cimport (
    ALL_RESULTS, ERR, FIRST_UPVALUE, LONG, NIL, SECOND_UPVALUE, STRING, TABLE, THIRD_UPVALUE, WRAPPED, define, fail_with, host_of, lua,
    need_stack, pop, push_field, push_kept,
)

ctypedef int (*Plain)(State*) noexcept nogil

cdef enum:
    STEPS_MAX = 16  # calls between two questions
    SEED_LOW = 0x330E  # of drand48
    MATCH_UPVALUES = 3  # of the function that string.gmatch returns


cdef inline int _go_on(State* state, int upvalue) noexcept nogil:
    """Runs the function that is guarded."""
    return (<Plain> lua.touserdata(state, upvalue))(state)


cdef inline void _step(State* state, Host* host, bint is_long) noexcept nogil:
    host.steps += 1
    if is_long or host.steps >= STEPS_MAX:
        host.steps = 0
        host.ask(state, host)


cdef bint _push_wrapped(State* state) noexcept nogil:
    """Whether the first argument is a wrapper that cannot be written. Then what it wraps is pushed."""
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
    """The guard of a function that takes longer the longer its first argument is."""
    cdef int kind = lua.type(state, 1)
    _step(state, host_of(state), (kind == STRING or kind == TABLE) and lua.objlen(state, 1) > LONG)
    return _go_on(state, SECOND_UPVALUE)


cdef int _writing(State* state) noexcept nogil:
    """The guard of one that changes a table without asking its metatable."""
    if _push_wrapped(state):
        fail_with(state, b"Attempt to modify a readonly table")
    return _counted(state)


cdef int _reading(State* state) noexcept nogil:
    """The guard of one that reads a table without asking its metatable."""
    if _push_wrapped(state):
        lua.replace(state, 1)
    return _go_on(state, SECOND_UPVALUE)


cdef int _repeating(State* state) noexcept nogil:
    """The guard of string.rep, which counts up to its second argument even for nothing."""
    cdef size_t size
    lua.checklstring(state, 1, &size)
    _step(state, host_of(state), <double> lua.checkinteger(state, 2) * size > LONG)
    if not size:
        lua.settop(state, 1)
        return 1
    return _go_on(state, SECOND_UPVALUE)


cdef int _matching(State* state) noexcept nogil:
    """The guard of string.gmatch: the function that it returns is counted. That keeps its upvalues, and ours follow."""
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
    """Returns the function in C that it is given, behind the guard that is its upvalue."""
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
    """Returns a function in C that calls the one in Lua that it is given. `return f(…)` gives up the caller's frame, and with it
    the line that an error names, unless `f` is in C.
    """
    lua.pushcclosure(state, _call_upvalue, 1)
    return 1


cdef int _pairs(State* state) noexcept nogil:
    """Its upvalues are Lua's `next` and the guarded one: what a wrapper wraps is never handed out."""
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
    """Lua's own counts with 32 bits, and writes beyond its stack when they are not enough."""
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
    """Of an error that is a reply, the script gets the text."""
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
    """With the numbers of lrand48, which are the same on every machine."""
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
    """Gives the table on top of the stack these functions, for sandbox.lua."""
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
