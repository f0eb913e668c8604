"""See basics.pyx."""

from node.scripting.lua.api cimport Host, State


cdef void define_basics(State* state, Host* host) noexcept nogil
