"""See bridge.pyx."""

from node.scripting.lua.api cimport Host, State
from node.scripting.lua.heap cimport Heap
from node.engine.request cimport Request

cdef enum:
    NO_LIBRARY = -1


cdef struct Job:  # a script or function to run, and its keys and arguments
    const char* name
    size_t name_bytes
    int library  # a function's library; NO_LIBRARY for a script
    int key_count
    int count
    const char** argv
    const size_t* sizes
    size_t args_bytes  # the sum of `sizes`
    # The reply
    void* out  # the `Request` that gets it
    bint is_counted  # the reply is an error already counted for INFO


cdef class Commands:
    cdef object call
    cdef bytes reply  # of the last call

    cdef bint serve(self, State* state, bint speaks_resp3, const char** reply, size_t* reply_bytes) except -1 nogil
    cdef bint _call_python(self, State* state, const char** reply, size_t* reply_bytes) except -1 with gil


cdef class Bridge:
    cdef Host host
    cdef State* state
    cdef Heap* heap  # of the state
    cdef Commands commands
    cdef object surroundings, make_room
    cdef bytes verdict  # the error with which the script ends
    cdef Request _replies  # of scripts that Python runs
    cdef public object failure

    cdef bint fits(self, size_t size) except -1 nogil
    cdef bint perform(self, Job* job, Request out) noexcept nogil
