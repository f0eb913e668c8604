# cython: language_level=3, boundscheck=False, wraparound=False
"""The commands in a crash report. They are read from where the request path keeps them anyway.

The `cdef` functions run in a signal handler: they only read, and change no reference count.
"""

from libc.string cimport strcspn, strlen

from node.base.borrowed cimport bytes_data, list_item, list_len
from node.base.crash cimport set_command_writer, write_number, write_text
from node.base.parallel cimport this_thread
from node.base.quoting cimport QUOTED_BYTES_MAX, write_quoted
from node.dispatch.call cimport Call
from node.dispatch.dispatcher cimport Dispatcher
from node.workers.slot_locks cimport locks_of

cdef enum:
    ARGUMENTS_MAX = 32
    ARGUMENT_BYTES_MAX = 128

cdef list _calls  # those of each thread's dispatcher
cdef bint _hides_arguments = True


def watch(list dispatchers not None) -> None:
    """By thread number."""
    global _calls
    _calls = [(<Dispatcher?> dispatcher).calls for dispatcher in dispatchers]
    set_command_writer(_write_commands)


def hide_arguments(bint hides) -> None:
    global _hides_arguments
    _hides_arguments = hides


cdef void _write_commands() noexcept nogil:
    """A worker writes its own. The main thread, which gets the signals from outside, writes those of all threads."""
    cdef int number, own = this_thread().number
    for number in range(1, list_len(_calls)):
        if not own or number == own:
            _write_calls(<list> list_item(_calls, number))
    if not own or locks_of(own).has_token:  # its script uses the main thread's dispatcher
        _write_calls(<list> list_item(_calls, 0))


cdef void _write_calls(list calls) noexcept nogil:
    cdef Py_ssize_t at
    for at in range(list_len(calls)):
        _write_call(<Call> list_item(calls, at), at == 0)


cdef void _write_call(Call call, bint is_outermost) noexcept nogil:
    if call.command is not None:
        if is_outermost and call.in_unit:  # a transaction's commands take the place of its EXEC
            _write(b"  EXEC\n")
        _write_command(bytes_data(call.command.name), call.argv, call.sizes, call.argc, call.command.has_secrets)


cdef void _write_command(const char* name, const char** texts, const size_t* sizes, Py_ssize_t count, bint has_secrets) noexcept nogil:
    """One line. `count` includes the name, which is not taken from the request: rename-command may make it a secret."""
    cdef Py_ssize_t at, first = 1 + (name[strcspn(name, b"|")] != 0)
    cdef Py_ssize_t end = first if _hides_arguments or has_secrets else min(count, <Py_ssize_t> ARGUMENTS_MAX)
    _write(b"  ")
    _write(name)
    for at in range(first, end):
        _write_argument(texts[at], sizes[at])
    if count > end:
        write_number(b" (arguments not shown: ", count - end)
        _write(b")")
    _write(b"\n")


cdef void _write_argument(const char* text, size_t size) noexcept nogil:
    cdef char[QUOTED_BYTES_MAX * ARGUMENT_BYTES_MAX + 2] quoted
    _write(b" ")
    write_text(quoted, write_quoted(quoted, text, min(size, <size_t> ARGUMENT_BYTES_MAX)))
    if size > ARGUMENT_BYTES_MAX:
        write_number(b"... (", size)
        _write(b" bytes)")


cdef void _write(const char* text) noexcept nogil:
    write_text(text, strlen(text))
