# cython: language_level=3, boundscheck=False, wraparound=False
"""The commands in a crash report. They are read from where the request path keeps them anyway.

The `cdef` functions run in a signal handler: they only read, and change no reference count.
"""

from cpython.object cimport PyObject
from libc.string cimport strcmp, strcspn, strlen, strncasecmp

from node.compiled.attributes cimport place_of
from node.base.crash cimport set_command_writer, write_number, write_text
from node.compiled.plane cimport Plane


cdef extern from "Python.h" nogil:
    PyObject* Py_None
    Py_ssize_t length_of "PySequence_Fast_GET_SIZE"(PyObject* sequence)
    PyObject* item_of "PySequence_Fast_GET_ITEM"(PyObject* sequence, Py_ssize_t at)
    const char* text_of "PyBytes_AS_STRING"(PyObject* text)
    Py_ssize_t size_of "PyBytes_GET_SIZE"(PyObject* text)


cdef enum:
    ARGUMENTS_MAX = 32
    ARGUMENT_BYTES_MAX = 128

cdef list _planes, _requests
cdef tuple _with_secrets
cdef Py_ssize_t _name_position
cdef bint _hides_arguments = True


def watch(list planes not None, list requests not None, type command_class not None, tuple with_secrets not None) -> None:
    """`requests` has the command and the arguments of each request that Python is running. `with_secrets` has the
    names of the commands whose arguments are never shown.
    """
    global _planes, _requests, _with_secrets, _name_position
    _planes, _requests, _with_secrets = planes, requests, with_secrets
    _name_position = place_of(command_class, "name")
    set_command_writer(_write_commands)


def hide_arguments(bint hides) -> None:
    global _hides_arguments
    _hides_arguments = hides


cdef void _write_commands() noexcept nogil:
    cdef Py_ssize_t at
    cdef PyObject* plane
    for at in range(length_of(<PyObject*> _planes)):
        plane = item_of(<PyObject*> _planes, at)
        while plane != Py_None:
            _write_compiled(<Plane> plane)
            plane = <PyObject*> (<Plane> plane).within
    for at in range(length_of(<PyObject*> _requests)):
        _write_request(item_of(<PyObject*> _requests, at))


cdef void _write_compiled(Plane plane) noexcept nogil:
    cdef const char* name
    cdef size_t size
    if <PyObject*> plane._running == Py_None:
        return
    name = _name_of(<PyObject*> plane._running.command)
    size = strcspn(name, b"|")
    # The arguments may already be those of the next request, which may be AUTH.
    if plane.argc and plane.sizes[0] == size and strncasecmp(plane.argv[0], name, size) == 0:
        _write_command(name, plane.argv, plane.sizes, plane.argc)
    else:
        _write_command(name, NULL, NULL, 0)


cdef void _write_request(PyObject* request) noexcept nogil:
    cdef const char* texts[ARGUMENTS_MAX]
    cdef size_t[ARGUMENTS_MAX] sizes
    cdef PyObject* arguments = item_of(request, 1)
    cdef Py_ssize_t at, count = length_of(arguments)
    for at in range(min(count, <Py_ssize_t> ARGUMENTS_MAX)):
        texts[at], sizes[at] = text_of(item_of(arguments, at)), size_of(item_of(arguments, at))
    _write_command(_name_of(item_of(request, 0)), texts, sizes, count)


cdef const char* _name_of(PyObject* command) noexcept nogil:
    return text_of((<PyObject**> (<char*> command + _name_position))[0])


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
    """Quoted as redis-cli reads it."""
    cdef const char* digits = b"0123456789abcdef"
    cdef char[4] escaped
    cdef unsigned char byte
    cdef size_t at
    _write(b' "')
    for at in range(min(size, <size_t> ARGUMENT_BYTES_MAX)):
        byte = text[at]
        if c" " <= byte <= c"~" and byte != c'"' and byte != c"\\":
            write_text(text + at, 1)
        else:
            escaped[0], escaped[1], escaped[2], escaped[3] = c"\\", c"x", digits[byte >> 4], digits[byte & 15]
            write_text(escaped, 4)
    _write(b'"')
    if size > ARGUMENT_BYTES_MAX:
        write_number(b"... (", size)
        _write(b" bytes)")


cdef void _write(const char* text) noexcept nogil:
    write_text(text, strlen(text))
