# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Writes the text of INFO straight from the counters, without an object per line.

`Lines` holds the fields that a section always reports: constant ones are stored as text, and the other values
are read on each request. Fields that come and go are provided by a function that returns names and values.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.dict cimport PyDict_GetItem
from cpython.float cimport PyFloat_AS_DOUBLE
from cpython.list cimport PyList_GET_ITEM, PyList_GET_SIZE
from cpython.long cimport PyLong_AsLongLongAndOverflow
from cpython.object cimport PyObject
from libc.math cimport llrint
from libc.stdint cimport int64_t
from libc.stdio cimport snprintf

from node.engine.core.buffer cimport Buffer, append, clear, reserve
from node.engine.core.numbers cimport write_integer

import sys


cdef extern from "Python.h":
    const char* PyUnicode_AsUTF8AndSize(object text, Py_ssize_t* size) except NULL
    object PyObject_CallNoArgs(object function)
    object PyObject_GetAttr(object owner, object name)

cdef enum:
    INTEGER_BYTES_MAX = 20
    DOUBLE_BYTES_MAX = 320  # 1e308 with two decimals
    HUNDREDTHS_MAX = 1000000000000

cdef Buffer _out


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

    cdef object _owner
    cdef list _names  # the attribute path from the owner to the value
    cdef object _per

    def __init__(self, owner, str name not None, int per=1):
        self._owner, self._names = owner, [sys.intern(each) for each in name.split(".")]
        self._per = per if per != 1 else None
        self.value()

    cdef object value(self):
        cdef object value = self._owner
        cdef Py_ssize_t at
        for at in range(PyList_GET_SIZE(self._names)):
            value = PyObject_GetAttr(value, self._names[at])
        if self._per is None:
            return value
        return value // self._per if isinstance(value, int) else value / self._per


cdef class Size(Source):
    """The length of a collection, which must remain the same object."""

    cdef object _counted

    def __init__(self, counted):
        self._counted = counted
        self.value()

    cdef object value(self):
        return len(self._counted)


cdef class Item(Source):
    """A dictionary's value for a key, or 0 if the key is missing."""

    cdef object _held, _key

    def __init__(self, held, key):
        assert isinstance(held, dict)
        self._held, self._key = held, key

    cdef object value(self):
        cdef PyObject* found = PyDict_GetItem(self._held, self._key)
        return 0 if found == NULL else <object> found


cdef class Lines:
    """`fields` maps each name to a `Source`, a function that returns the value, or the value itself.

    A field whose value is None is omitted. `first` is called before the fields are read.
    """

    cdef list _texts  # each: constant lines, then the name of the next variable field
    cdef list _sources  # the source of that field's value; None: no such field
    cdef dict _fields
    cdef object _first

    def __init__(self, dict fields not None, first=None):
        self._fields, self._first = fields, first
        self._texts, self._sources = [], []
        text = b""
        for name, source in fields.items():
            text += name.encode() + b":"
            if callable(source):
                self._texts.append(text)
                self._sources.append(source)
                text = b""
            else:
                clear(&_out)
                _write(source)
                text += PyBytes_FromStringAndSize(_out.start, _out.size) + b"\r\n"
        self._texts.append(text)
        self._sources.append(None)

    def __call__(self) -> list[tuple[str, object]]:
        """The names and their current values."""
        if self._first is not None:
            self._first()
        asked = [(name, source() if callable(source) else source) for name, source in self._fields.items()]
        return [(name, value) for name, value in asked if value is not None]

    cdef int write(self) except -1:
        cdef Py_ssize_t at
        cdef size_t before
        cdef object text, source, value
        if self._first is not None:
            PyObject_CallNoArgs(self._first)
        for at in range(PyList_GET_SIZE(self._texts)):
            text, source = <object> PyList_GET_ITEM(self._texts, at), <object> PyList_GET_ITEM(self._sources, at)
            before = _out.size
            append(&_out, PyBytes_AS_STRING(text), PyBytes_GET_SIZE(text))
            if source is None:
                break
            value = (<Source> source).value() if isinstance(source, Source) else PyObject_CallNoArgs(source)
            if value is None:
                _out.size = before + (<bytes> text).rfind(b"\n") + 1
                continue
            _write(value)
            append(&_out, b"\r\n", 2)
        return 0


def text(list sections not None):
    """The INFO text for `sections`, which are (title, providers) pairs as in `node.observe.info`."""
    write_text(sections)
    return PyBytes_FromStringAndSize(_out.start, _out.size)


cdef const Buffer* write_text(list sections) except NULL:
    """Like `text`, but returns a buffer that is valid until the next call."""
    cdef object provider, name, value
    cdef bytes title
    clear(&_out)
    for title, providers in sections:
        if _out.size:
            append(&_out, b"\r\n", 2)
        append(&_out, PyBytes_AS_STRING(title), PyBytes_GET_SIZE(title))
        for provider in <list> providers:
            if type(provider) is Lines:
                (<Lines> provider).write()
                continue
            for name, value in provider():
                _write_text(name)
                append(&_out, b":", 1)
                _write(value)
                append(&_out, b"\r\n", 2)
    return &_out


cdef int _write(object value) except -1:
    cdef char* end
    cdef double number
    cdef int64_t integer
    cdef int is_beyond = 0
    if isinstance(value, int):  # True is 1
        integer = PyLong_AsLongLongAndOverflow(value, &is_beyond)
        if is_beyond:  # directives may be unsigned
            return _write_text(str(value))
        end = reserve(&_out, INTEGER_BYTES_MAX)
        _out.size += write_integer(end, integer)
    elif isinstance(value, float):
        number = PyFloat_AS_DOUBLE(value)
        end = reserve(&_out, DOUBLE_BYTES_MAX)
        if 0 <= number < HUNDREDTHS_MAX:
            _out.size += _write_hundredths(end, llrint(number * 100))
        else:
            _out.size += snprintf(end, DOUBLE_BYTES_MAX, b"%.2f", number)
    elif isinstance(value, bytes):
        append(&_out, PyBytes_AS_STRING(value), PyBytes_GET_SIZE(value))
    else:
        _write_text(value)
    return 0


cdef int _write_hundredths(char* end, int64_t number) noexcept:
    cdef int size = write_integer(end, number // 100)
    end[size] = c"."
    end[size + 1] = <char> (c"0" + number // 10 % 10)
    end[size + 2] = <char> (c"0" + number % 10)
    return size + 3


cdef int _write_text(str value) except -1:
    cdef Py_ssize_t size
    cdef const char* start
    cdef bytes encoded
    try:
        start = PyUnicode_AsUTF8AndSize(value, &size)
    except UnicodeEncodeError:  # a path that is not UTF-8
        encoded = value.encode("utf-8", "surrogateescape")
        start, size = PyBytes_AS_STRING(encoded), PyBytes_GET_SIZE(encoded)
    append(&_out, start, size)
    return 0
