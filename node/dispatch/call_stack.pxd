"""See call_stack.pyx."""

from cpython.object cimport PyObject

from node.client.client cimport Client
from node.dispatch.call cimport Call
from node.dispatch.observers cimport Observers


cdef class CallStack:
    cdef public object containment  # handles the exceptions of its calls
    cdef Observers observers
    cdef list calls  # one for each level of nesting
    cdef int depth

    cdef PyObject* enter(self, Client client) except NULL nogil
    cdef void leave(self, Call call) noexcept nogil
