# cython: language_level=3, boundscheck=False, wraparound=False
"""The commands in a crash report. They are read from where the request path keeps them anyway.

The `cdef` functions run in a signal handler: they only read, and change no reference count.
"""

from cpython.object cimport PyObject
from libc.string cimport strcmp, strcspn, strlen

from node.base.crash cimport set_command_writer, write_number, write_text
from node.base.quoting cimport QUOTED_BYTES_MAX, write_quoted
from node.dispatch.call cimport Call
from node.dispatch.dispatcher cimport Dispatcher


cdef extern from "Python.h" nogil:
    PyObject* Py_None
    Py_ssize_t length_of "PySequence_Fast_GET_SIZE"(PyObject* sequence)
    PyObject* item_of "PySequence_Fast_GET_ITEM"(PyObject* sequence, Py_ssize_t at)
    const char* text_of "PyBytes_AS_STRING"(PyObject* text)


cdef enum:
    ARGUMENTS_MAX = 32
    ARGUMENT_BYTES_MAX = 128

cdef list _calls
cdef tuple _with_secrets
cdef bint _hides_arguments = True


def watch(Dispatcher dispatcher not None, tuple with_secrets not None) -> None:
    """`with_secrets` has the names of the commands whose arguments are never shown."""
    global _calls, _with_secrets
    _calls, _with_secrets = dispatcher.calls, with_secrets
    set_command_writer(_write_commands)


def hide_arguments(bint hides) -> None:
    global _hides_arguments
    _hides_arguments = hides


cdef void _write_commands() noexcept nogil:
    cdef Py_ssize_t at
    for at in range(length_of(<PyObject*> _calls)):
        _write_call(<Call> item_of(<PyObject*> _calls, at), at == 0)


cdef void _write_call(Call call, bint is_outermost) noexcept nogil:
    if <PyObject*> call.command != Py_None:
        if is_outermost and call.in_unit:  # a transaction's commands take the place of its EXEC
            _write(b"  EXEC\n")
        _write_command(text_of(<PyObject*> call.command.name), call.argv, call.sizes, call.argc)


cdef void _write_command(const char* name, const char** texts, const size_t* sizes, Py_ssize_t count) noexcept nogil:
    """One line. `count` includes the name, which is not taken from the request: rename-command may make it a secret."""
    cdef Py_ssize_t at, first = 1 + (name[strcspn(name, b"|")] != 0)
    cdef Py_ssize_t end = first if _hides_arguments or _has_secrets(name) else min(count, <Py_ssize_t> ARGUMENTS_MAX)
    _write(b"  ")
    _write(name)
    for at in range(first, end):
        _write_argument(texts[at], sizes[at])
    if count > end:
        write_number(b" (arguments not shown: ", count - end)
        _write(b")")
    _write(b"\n")


cdef bint _has_secrets(const char* name) noexcept nogil:
    cdef Py_ssize_t at
    for at in range(length_of(<PyObject*> _with_secrets)):
        if strcmp(name, text_of(item_of(<PyObject*> _with_secrets, at))) == 0:
            return True
    return False


cdef void _write_argument(const char* text, size_t size) noexcept nogil:
    cdef char[QUOTED_BYTES_MAX * ARGUMENT_BYTES_MAX + 2] quoted
    _write(b" ")
    write_text(quoted, write_quoted(quoted, text, min(size, <size_t> ARGUMENT_BYTES_MAX)))
    if size > ARGUMENT_BYTES_MAX:
        write_number(b"... (", size)
        _write(b" bytes)")


cdef void _write(const char* text) noexcept nogil:
    write_text(text, strlen(text))
