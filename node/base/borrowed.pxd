"""Python's objects as code without the GIL uses them.

Such code changes no reference count. It *borrows* objects that something else keeps alive, and reads lists and
bytes that no other thread changes meanwhile (`node.base.parallel`).
"""

from cpython.object cimport PyObject


cdef extern from "Python.h" nogil:
    """
    #define shoal_is_instance(object, type) PyObject_TypeCheck(object, (PyTypeObject *) (type))
    #define shoal_has_text(text) (PyUnicode_GET_LENGTH(text) != 0)
    #define shoal_failed() (-1)
    """
    Py_ssize_t list_len "PyList_GET_SIZE"(list items)
    PyObject* list_item "PyList_GET_ITEM"(list items, Py_ssize_t at)
    PyObject* tuple_item "PyTuple_GET_ITEM"(tuple items, Py_ssize_t at)
    Py_ssize_t set_len "PySet_GET_SIZE"(set items)
    const char* bytes_data "PyBytes_AS_STRING"(bytes text)
    size_t bytes_len "PyBytes_GET_SIZE"(bytes text)
    bint has_text "shoal_has_text"(str text)
    const char* bytearray_data "PyByteArray_AS_STRING"(bytearray array)
    bint is_instance "shoal_is_instance"(PyObject* thing, PyObject* type)

    # `except` needs the GIL. So code without it calls a function through a `noexcept` pointer, and if that returns
    # -1, takes the GIL and calls this: it raises the function's exception.
    int raise_pending "shoal_failed"() except -1
