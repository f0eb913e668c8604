"""Attributes of Python objects at the speed of C.

A class with `__slots__` stores each attribute at a fixed offset, which its descriptor reveals. Compiled code
uses these offsets for the attributes it needs on every request; Python code still sees ordinary attributes.
"""

from cpython.long cimport PyLong_AsLongLong, PyLong_FromLongLong
from cpython.object cimport PyObject
from cpython.ref cimport Py_INCREF, Py_XDECREF


cdef bint is_placed(type owner, str name) except -1
cdef Py_ssize_t place_of(type owner, str name) except -1


cdef inline PyObject* read(object owner, Py_ssize_t position) noexcept:
    """A borrowed reference; NULL when the attribute is not set."""
    return (<PyObject**> (<char*> <PyObject*> owner + position))[0]


cdef inline void write(object owner, Py_ssize_t position, object value) noexcept:
    cdef PyObject** attribute = <PyObject**> (<char*> <PyObject*> owner + position)
    cdef PyObject* old = attribute[0]
    Py_INCREF(value)
    attribute[0] = <PyObject*> value
    Py_XDECREF(old)


cdef inline int add(object owner, Py_ssize_t position, long long more) except -1:
    """Adds to an integer."""
    write(owner, position, PyLong_FromLongLong(PyLong_AsLongLong(<object> read(owner, position)) + more))
    return 0
