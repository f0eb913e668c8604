"""See replies.pyx."""

from node.scripting.lua.api cimport Host, State
from node.engine.request cimport Request

cdef enum Written:
    COMPLETE, TOO_DEEP, TOO_LONG


cdef const char* push_reply(State* state, Host* host, const char* reply) noexcept nogil
cdef void push_error(State* state, Host* host, const char* text, size_t size) noexcept nogil
cdef Written write_reply(State* state, Host* host, Request out) noexcept nogil
cdef const char* argument_at(State* state, int position, char* digits, size_t* size) noexcept nogil
