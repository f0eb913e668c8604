# cython: language_level=3, boundscheck=False, wraparound=False
"""Calling the engine's handlers from Python: the dispatcher's full path, blocked clients, modules, tests.

    compiled(engine_handler(zcard), b"ZCARD", "Returns how many members a sorted set has.", arity=2, …)

declares such a command (node.registry.spec). It is called like any other: `run(call, argv)`.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.object cimport PyObject

from node.engine.keyspace.database cimport Keyspace
from node.engine.request cimport NOT_REWRITTEN

from node.base.errors import CommandError
from node.engine.events import EventClass


cdef extern from "Python.h":
    PyObject* borrowed_item "PyList_GET_ITEM"(object items, Py_ssize_t at)


called = Request()
called.can_wait = True
cdef dict _kinds = {kind.value: kind for kind in EventClass}


cdef class Whole:
    """A command that is implemented entirely in the engine."""

    def __call__(self, call, list argv not None):
        """Runs the command for the session of `call`. Returns the reply, or, if the client must block, the
        deadline in Unix milliseconds (0: for ever). The deadline may be paired with a command, which is then
        retried (`again`) instead of the request.

        Raises CommandError.
        """
        cdef Request request = run_args(self, call, argv, False)
        cdef Keyspace db = call.db
        cdef object changes = call.changes
        if request.error.size:
            raise CommandError(PyBytes_FromStringAndSize(request.error.start, request.error.size))
        if request.change_count:
            for at in range(request.part_count):
                part = &request.parts[at]
                changes.note_part(len(changes.log) + part.change, PyBytes_FromStringAndSize(part.name, part.size))
            changes.log += changes_in(request)
        if request.rewritten_count != NOT_REWRITTEN and (request.is_followed or request.waits):
            told = rewritten_in(request, db.index)
            if request.waits:
                _, words = told.pop()
                changes.rewritten = told
                return request.wait_until_ms, words
            changes.rewritten = told
        if request.waits:
            return request.wait_until_ms
        reply = PyBytes_FromStringAndSize(request.out, request.out_bytes)
        request.forget_reply()
        return reply


cdef Request run_args(Whole command, call, list argv, bint again):
    """Runs a command for the session of `call`. Returns `called`, which has the result until the next run."""
    cdef Request request = called
    cdef object changes = call.changes, session = call.session
    cdef object arg
    cdef int at, count = <int> len(argv)
    request.reserve_args(count)
    for at in range(count):
        arg = <object> borrowed_item(argv, at)
        request.argv[at], request.sizes[at] = PyBytes_AS_STRING(arg), PyBytes_GET_SIZE(arg)
    request.argc = count
    request.placed_arg = 0
    request.db, request.now_ms, request.version = call.db, call.now_ms, call.reply.version
    request.notes_new, request.on_missed = changes.notes_new, changes.on_missed
    request.notes_replaced, request.notes_parts = changes.notes_replaced, changes.notes_parts
    request.out_bytes, request.from_primary = 0, session.from_primary
    request.rights, request.in_unit = session.rights, session.deny_blocking
    request.is_followed, request.tries_again = bool(changes.sinks), again
    request.session = <PyObject*> session
    request.run(command.run)
    request.session = NULL
    request.db = request.on_missed = request.rights = None  # their node may shut down
    return request


cdef Whole engine_handler(Handler handler):
    cdef Whole made = Whole()
    made.run = handler
    return made


cdef list changes_in(Request request):
    """The request's changes, in the format of node.keyspace.changes."""
    cdef list found = []
    cdef int at
    for at in range(request.change_count):
        change = &request.changes[at]
        found.append((_kinds[change.kind], change.event, PyBytes_FromStringAndSize(change.key, change.size), change.db))
    return found


cdef list rewritten_in(Request request, int db):
    """The commands to propagate instead of the request, in the format of node.keyspace.changes."""
    cdef const char* text = request.rewritten.start
    cdef const char* end = text + request.rewritten.size
    cdef list told = [], words
    cdef size_t size
    cdef int _, count
    while text < end:
        count = <int> _length(&text)
        words = []
        for _ in range(count):
            size = _length(&text)
            words.append(PyBytes_FromStringAndSize(text, size))
            text += size + 2
        told.append((db, words))
    return told


cdef size_t _length(const char** text) noexcept nogil:
    """Reads the length from a RESP header and advances past the header."""
    cdef size_t length = 0
    text[0] += 1
    while text[0][0] != c"\r":
        length = length * 10 + text[0][0] - 48
        text[0] += 1
    text[0] += 2
    return length
