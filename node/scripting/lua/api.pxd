"""Lua's C API, and the per-state data shared by the files of this folder: see api.pyx."""

from libc.stdint cimport int64_t, uint64_t
from libc.string cimport memcpy

from node.engine.core.buffer cimport Buffer

cdef extern from *:
    """
    typedef struct lua_State lua_State;
    typedef int (*lua_CFunction)(lua_State*);
    typedef void (*lua_Hook)(lua_State*, void*);
    """
    ctypedef struct State "lua_State"
    ctypedef int (*Function "lua_CFunction")(State*) noexcept
    ctypedef void (*Hook "lua_Hook")(State*, void*) noexcept


cdef enum:
    # Types
    NONE = -1
    NIL = 0
    BOOLEAN = 1
    POINTER = 2
    NUMBER = 3
    STRING = 4
    TABLE = 5
    # Pseudo-indices
    REGISTRY = -10000
    GLOBALS = -10002
    FIRST_UPVALUE = -10003  # the `Host`, in every function of ours
    SECOND_UPVALUE = -10004
    THIRD_UPVALUE = -10005

    ALL_RESULTS = -1
    COUNT_KILOBYTES = 3  # for `gc`
    COUNT_REST = 4
    LONG = 4096  # a string of this many bytes, or table of this many elements, costs many instructions


cdef struct Api:  # lua_… and luaL_…, in the order of api.pyx
    int (*gettop)(State*) noexcept nogil
    void (*settop)(State*, int) noexcept nogil
    void (*pushvalue)(State*, int) noexcept nogil
    void (*insert)(State*, int) noexcept nogil
    void (*replace)(State*, int) noexcept nogil
    int (*checkstack)(State*, int) noexcept nogil
    int (*type)(State*, int) noexcept nogil
    const char* (*type_name)(State*, int) noexcept nogil
    int (*isnumber)(State*, int) noexcept nogil
    double (*tonumber)(State*, int) noexcept nogil
    int (*toboolean)(State*, int) noexcept nogil
    const char* (*tolstring)(State*, int, size_t*) noexcept nogil
    size_t (*objlen)(State*, int) noexcept nogil
    void* (*tocfunction)(State*, int) noexcept nogil
    void* (*touserdata)(State*, int) noexcept nogil
    void (*pushnil)(State*) noexcept nogil
    void (*pushnumber)(State*, double) noexcept nogil
    void (*pushlstring)(State*, const char*, size_t) noexcept nogil
    void (*pushstring)(State*, const char*) noexcept nogil
    const char* (*pushfstring)(State*, const char*, ...) noexcept nogil
    void (*pushboolean)(State*, int) noexcept nogil
    void (*pushlightuserdata)(State*, void*) noexcept nogil
    void (*pushcclosure)(State*, Function, int) noexcept nogil
    void (*createtable)(State*, int, int) noexcept nogil
    void* (*newuserdata)(State*, size_t) noexcept nogil
    void (*getfield)(State*, int, const char*) noexcept nogil
    void (*setfield)(State*, int, const char*) noexcept nogil
    void (*rawget)(State*, int) noexcept nogil
    void (*rawgeti)(State*, int, int) noexcept nogil
    void (*rawset)(State*, int) noexcept nogil
    void (*rawseti)(State*, int, int) noexcept nogil
    int (*next)(State*, int) noexcept nogil
    int (*getmetatable)(State*, int) noexcept nogil
    int (*setmetatable)(State*, int) noexcept nogil
    int (*setfenv)(State*, int) noexcept nogil
    const char* (*getupvalue)(State*, int, int) noexcept nogil
    void (*call)(State*, int, int) noexcept nogil
    int (*pcall)(State*, int, int, int) noexcept nogil
    int (*error)(State*) noexcept nogil
    int (*gc)(State*, int, int) noexcept nogil
    int (*sethook)(State*, Hook, int, int) noexcept nogil
    void (*setallocf)(State*, void* (*)(void*, void*, size_t, size_t) noexcept nogil, void*) noexcept nogil

    int (*fail)(State*, const char*, ...) noexcept nogil  # luaL_error
    int (*argerror)(State*, int, const char*) noexcept nogil
    void (*checkany)(State*, int) noexcept nogil
    void (*checktype)(State*, int, int) noexcept nogil
    double (*checknumber)(State*, int) noexcept nogil
    ssize_t (*checkinteger)(State*, int) noexcept nogil
    ssize_t (*optinteger)(State*, int, ssize_t) noexcept nogil
    const char* (*checklstring)(State*, int, size_t*) noexcept nogil
    int (*checkoption)(State*, int, const char*, const char**) noexcept nogil
    int (*ref)(State*, int) noexcept nogil

cdef Api lua


cdef enum Kept:  # values kept in Lua's registry, so that they need no lookup by name
    # Fields of tables that represent replies, in order of precedence
    ERR, OK, DOUBLE, BIG_NUMBER, VERBATIM_STRING, MAP, SET
    IS_COUNTED  # the field that marks an error as already counted for INFO
    KEYS, ARGV
    # From sandbox.lua
    WRAPPED, SCRIPT_GLOBALS, ENVIRONMENT, SCRIPTS, LIBRARIES, EXPLAIN, ERROR_REPLY
    PERFORM
    KEPT_COUNT


cdef struct Host:  # one per Lua state
    void* bridge
    void (*ask)(State*, Host*) noexcept nogil  # raises if the script must be aborted
    int[<int> KEPT_COUNT] kept
    size_t capacity_bytes  # memory limit for values, and for what is built from them outside Lua
    Buffer text  # the text being built
    uint64_t random
    # The running script
    uint64_t run  # its number
    bint is_running, is_ending, may_call
    bint speaks_resp3  # redis.setresp
    int64_t asked_ns  # time of the last abort check; 0: never
    int steps  # calls to Lua's libraries since then


cdef inline Host* host_of(State* state) noexcept nogil:
    return <Host*> lua.touserdata(state, FIRST_UPVALUE)


cdef inline void pop(State* state, int count) noexcept nogil:
    lua.settop(state, -count - 1)


cdef inline void push_kept(State* state, Host* host, Kept what) noexcept nogil:
    lua.rawgeti(state, REGISTRY, host.kept[<int> what])


cdef inline int push_field(State* state, Host* host, int table, Kept name) noexcept nogil:
    """Pushes a field of the table at the absolute stack index `table`, and returns its type."""
    push_kept(state, host, name)
    lua.rawget(state, table)
    return lua.type(state, -1)


cdef inline int64_t truncated(double number) noexcept nogil:
    """Converts like x86, and so like Redis: a value out of range becomes the minimum integer."""
    return <int64_t> number if -9223372036854775808.0 <= number < 9223372036854775808.0 else <int64_t> (<uint64_t> 1 << 63)


cdef void define(State* state, Host* host, const char* name, Function function) noexcept nogil
cdef int fail_with(State* state, const char* text) noexcept nogil
cdef void need_stack(State* state, int slots, const char* what) noexcept nogil
cdef char* grow_text(State* state, Host* host, size_t size) noexcept nogil
cdef int push_text(State* state, Host* host) noexcept nogil


cdef inline char* more_text(State* state, Host* host, size_t size) noexcept nogil:
    """Reserves `size` more bytes of the host's text and returns them. Raises if too much for Lua."""
    return host.text.start + host.text.size if host.text.size + size < host.text.capacity else grow_text(state, host, size)


cdef inline void add_text(State* state, Host* host, const void* data, size_t size) noexcept nogil:
    memcpy(more_text(state, host, size), data, size)
    host.text.size += size
