# cython: language_level=3, boundscheck=False, wraparound=False
"""Where the values of INFO's fields come from. Reading a source takes a fraction of the time of a Python call.

An argument that stands for a value may be a `Source`, a function that returns the value, or the value itself.
"""

from cpython.dict cimport PyDict_GetItemWithError
from cpython.object cimport Py_TYPE, PyObject

import sys
from types import GetSetDescriptorType, MemberDescriptorType


cdef extern from "Python.h":
    object PyObject_CallNoArgs(object function)
    object PyObject_GetAttr(object owner, object name)


cdef class Source:
    """Lets compiled code read a field's value without a Python function. Calling it returns the value."""

    def __call__(self):
        return self.value()

    cdef object value(self):
        raise NotImplementedError


cdef class Of(Source):
    """An attribute of an object; `name` may be dotted. Raises AttributeError if it does not exist.

    The value is divided by `per`, with integer division for integers.
    """

    cdef object _owner, _name, _per
    cdef object _descriptor  # of a slot or a property, which need not be looked up each time; else None
    cdef bint _is_nested  # `_owner` is the source of the owner

    def __init__(self, owner, str name not None, int per=1):
        path, _, last = name.rpartition(".")
        self._is_nested = bool(path)
        self._owner, self._name = Of(owner, path) if path else owner, sys.intern(last)
        found = None if path else getattr(type(owner), last, None)
        self._descriptor = found if isinstance(found, (GetSetDescriptorType, MemberDescriptorType, property)) else None
        self._per = per if per != 1 else None
        self.value()

    cdef object value(self):
        if self._descriptor is not None:
            value = Py_TYPE(self._descriptor).tp_descr_get(self._descriptor, self._owner, None)
        else:
            value = PyObject_GetAttr((<Source> self._owner).value() if self._is_nested else self._owner, self._name)
        if self._per is None:
            return value
        return value // self._per if isinstance(value, int) else value / self._per


cdef class Size(Source):
    """The length of a collection."""

    cdef Source _counted

    def __init__(self, counted):
        self._counted = source_of(counted)
        self.value()

    cdef object value(self):
        return len(self._counted.value())


cdef class Item(Source):
    """A dictionary's value for a key, or 0 if the key is missing."""

    cdef object _held, _key

    def __init__(self, held, key):
        assert isinstance(held, dict)
        self._held, self._key = held, key

    cdef object value(self):
        cdef PyObject* found = PyDict_GetItemWithError(self._held, self._key)
        return 0 if found == NULL else <object> found


cdef class If(Source):
    """One of two values. Only the chosen one is read."""

    cdef Source _condition, _then, _otherwise

    def __init__(self, condition, then, otherwise):
        self._condition, self._then, self._otherwise = source_of(condition), source_of(then), source_of(otherwise)

    cdef object value(self):
        return self._then.value() if self._condition.value() else self._otherwise.value()


cdef class Derived(Source):
    """The result of a pure function of `inputs`. The function is called again only when an input has changed.

    Inputs are compared with `==`, so none may be an object that changes in place.
    """

    cdef object _function, _result
    cdef list _inputs, _values
    cdef bint _is_current

    def __init__(self, function, *inputs):
        self._function, self._inputs = function, [source_of(each) for each in inputs]
        self._values = [None] * len(inputs)

    cdef object value(self):
        cdef Py_ssize_t at
        for at in range(len(self._inputs)):
            value = (<Source> self._inputs[at]).value()
            if value is not self._values[at] and value != self._values[at]:
                self._values[at], self._is_current = value, False
        if not self._is_current:
            self._result = self._function(*self._values)
            self._is_current = True
        return self._result


cdef class _Called(Source):
    cdef object _function

    def __init__(self, function):
        self._function = function

    cdef object value(self):
        return PyObject_CallNoArgs(self._function)


cdef class _Constant(Source):
    cdef object _value

    def __init__(self, value):
        self._value = value

    cdef object value(self):
        return self._value


cdef Source source_of(object given):
    if isinstance(given, Source):
        return given
    return _Called(given) if callable(given) else _Constant(given)
