"""See json.pyx."""

from node.scripting.lua.api cimport Host, State


cdef void push_cjson(State* state, Host* host, bint is_shared) noexcept nogil
