"""See binary.pyx."""

from node.scripting.lua.api cimport Host, State


cdef void push_struct(State* state, Host* host) noexcept nogil
cdef void push_bit(State* state, Host* host) noexcept nogil
