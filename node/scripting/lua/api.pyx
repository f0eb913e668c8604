# cython: language_level=3
"""Lua's C API. Lupa bundles Lua in one of its own modules; `find` looks up the functions there.

Lua raises errors with a long jump, and can run out of memory whenever a value is created. So a function that
creates values must hold no Python object and no memory of its own: text is built in the host's buffer.
"""

from node.base.free_memory cimport can_allocate
from node.engine.core.buffer cimport exempt_buffer, reserve

cdef enum:
    KEPT_TEXT_BYTES = 16 << 10  # the buffer of a longer text is exempt from maxmemory, and is freed when its script ends
    UNCHECKED_TEXT_BYTES = 1 << 20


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
    """Resolves the functions in the library loaded from `path`. Returns a missing function's name, or ""."""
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
    """Adds a function to the table on top of the stack."""
    lua.pushlightuserdata(state, host)
    lua.pushcclosure(state, function, 1)
    lua.setfield(state, -2, name)


cdef int fail_with(State* state, const char* text) noexcept nogil:
    """Raises an error without the caller's position, as Lua itself does."""
    lua.pushstring(state, text)
    return lua.error(state)


cdef void need_stack(State* state, int slots, const char* what) noexcept nogil:
    """Grows the stack. A function gets at most 8,000 stack slots, which also bounds recursion."""
    if not lua.checkstack(state, slots):
        lua.fail(state, b"stack overflow (%s)", what)


cdef char* grow_text(State* state, Host* host, size_t size) noexcept nogil:
    cdef size_t total = host.text.size + size
    if total > host.capacity_bytes or (total > UNCHECKED_TEXT_BYTES and not can_allocate(total + total // 2)):
        fail_with(state, b"not enough memory")
    if total > KEPT_TEXT_BYTES:
        exempt_buffer(&host.text)
    return reserve(&host.text, size + 1)


cdef int push_text(State* state, Host* host) noexcept nogil:
    """Pushes the host's text as the one result of a function."""
    lua.pushlstring(state, more_text(state, host, 0) - host.text.size, host.text.size)
    if host.text.size > LONG:
        host.ask(state, host)
    return 1
