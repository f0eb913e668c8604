# cython: language_level=3
"""Lua's C interface. Lupa brings Lua with it, linked into a module of its own; `find` looks its functions up there.

Lua leaves a function by a jump when something is wrong, and its memory may run out wherever a value is made. So a function that
makes values holds no Python object and no memory of its own: text is put together in the host's buffer.
"""

from node.engine.buffer cimport reserve


cdef extern from "<dlfcn.h>" nogil:
    void* dlopen(const char* path, int flags)
    void* dlsym(void* library, const char* name)
    int RTLD_LAZY
    int RTLD_NOLOAD

_NAMES = (
    "gettop settop pushvalue insert replace checkstack type typename isnumber tonumber toboolean tolstring objlen tocfunction "
    "touserdata pushnil pushnumber pushlstring pushstring pushfstring pushboolean pushlightuserdata pushcclosure createtable "
    "newuserdata getfield setfield rawget rawgeti rawset rawseti next getmetatable setmetatable setfenv getupvalue call pcall "
    "error gc sethook setallocf"
)
_AUXILIARY_NAMES = "error argerror checkany checktype checknumber checkinteger optinteger checklstring checkoption ref"


def find(path: bytes) -> str:
    """Takes the functions of the library that was loaded from `path`. Returns the name of one that it lacks, or nothing."""
    cdef void* library = dlopen(path, RTLD_LAZY | RTLD_NOLOAD)
    cdef void* found
    names = [f"lua_{name}" for name in _NAMES.split()] + [f"luaL_{name}" for name in _AUXILIARY_NAMES.split()]
    assert <size_t> len(names) * sizeof(found) == sizeof(lua), "a name for each function of `Api`"
    for at, name in enumerate(names):
        found = NULL if library == NULL else dlsym(library, name.encode())
        if found == NULL:
            return name
        (<void**> &lua)[at] = found
    return ""


cdef void define(State* state, Host* host, const char* name, Function function) noexcept nogil:
    """Gives the table on top of the stack a function."""
    lua.pushlightuserdata(state, host)
    lua.pushcclosure(state, function, 1)
    lua.setfield(state, -2, name)


cdef int fail_with(State* state, const char* text) noexcept nogil:
    """Raises without the position of the caller, as Lua itself does."""
    lua.pushstring(state, text)
    return lua.error(state)


cdef void need_stack(State* state, int places, const char* what) noexcept nogil:
    """Makes room on the stack. A function gets 8,000 places at most, which also bounds recursion."""
    if not lua.checkstack(state, places):
        lua.fail(state, b"stack overflow (%s)", what)


cdef char* grow_text(State* state, Host* host, size_t size) noexcept nogil:
    if host.text.size + size > host.room_bytes:
        fail_with(state, b"not enough memory")
    return reserve(&host.text, size + 1)


cdef int push_text(State* state, Host* host) noexcept nogil:
    """Pushes the host's text as the one result of a function."""
    lua.pushlstring(state, more_text(state, host, 0) - host.text.size, host.text.size)
    if host.text.size > LONG:
        host.ask(state, host)
    return 1
