"""See msgpack.pyx."""

from node.scripting.lua.api cimport Host, State


cdef void push_cmsgpack(State* state, Host* host) noexcept nogil
