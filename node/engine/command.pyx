# cython: language_level=3, boundscheck=False, wraparound=False
"""Declaring the engine's handlers, and calling one without the dispatcher: on staged keys, or on a module's value.

    compiled(engine_handler(zcard), b"ZCARD", "Returns how many members a sorted set has.", arity=2, …)

declares such a command (node.registry.spec). Python code can call it like a handler of its own: `run(client, argv)`.
"""

from cpython.bytes cimport PyBytes_FromStringAndSize

from node.engine.core.records cimport HAS_LRU
from node.engine.keyspace.database cimport Keyspace
from node.engine.permissions cimport PermissionCache
from node.engine.request cimport NOT_REWRITTEN, borrow_db, borrow_permissions

from os import register_at_fork
from random import getrandbits

from node.base.errors import CommandError
from node.engine.events import EventClass


called = Request()
called.can_wait = True
cdef dict _kinds = {kind.value: kind for kind in EventClass}


def _reseed():
    """`called` exists before the fork server forks its nodes. Python has reseeded its own generator by now."""
    called.random = getrandbits(64)


register_at_fork(after_in_child=_reseed)


cdef class EngineHandler:
    """A command that is implemented entirely in the engine."""

    def __call__(self, client, list argv not None):
        """Returns the reply, or None if the handler `waits`. Logs its changes. Raises CommandError."""
        cdef Request request = run_args(self, client, argv)
        cdef object changes = client.changes
        if request.error.size:
            raise CommandError(PyBytes_FromStringAndSize(request.error.start, request.error.size))
        if request.change_count:
            changes.log += changes_in(request)
        if request.rewritten_count != NOT_REWRITTEN and request.is_followed:
            changes.rewritten = rewritten_in(request, client.db.index)
        reply = None if request.waits else PyBytes_FromStringAndSize(request.out, request.out_bytes)
        request.forget_reply()
        return reply


cdef Request run_args(EngineHandler command, client, list argv):
    """Returns `called`, which has the result until the next run."""
    cdef Request request = called
    cdef Keyspace db = client.db
    cdef PermissionCache permissions = client.permissions
    request.set_args(argv)
    borrow_db(request, db)
    borrow_permissions(request, permissions)
    request.now_ms, request.version = client.now_ms, client.reply.version
    request.out_bytes, request.in_unit, request.from_primary = 0, client.in_unit, client.from_primary
    request.lru_flag = HAS_LRU if db.uses.observed else 0
    request.follow(client.changes)
    request.run(command.run)
    request.drop_lists()
    return request


cdef EngineHandler engine_handler(Handler handler):
    cdef EngineHandler made = EngineHandler()
    made.run = handler
    return made


cdef list changes_in(Request request):
    """The request's changes, in the format of node.dataset.changes."""
    cdef list found = []
    cdef int at
    for at in range(request.change_count):
        change = &request.changes[at]
        found.append((_kinds[change.kind], change.event, PyBytes_FromStringAndSize(change.key, change.size), change.db))
    return found


cdef list rewritten_in(Request request, int db):
    """The commands to propagate instead of the request, in the format of node.dataset.changes. It has no `source`."""
    cdef const char* text = request.rewritten.copied.start
    cdef const char* end = text + request.rewritten.copied.size
    cdef list propagated = [], args
    cdef size_t size
    cdef int _, count
    while text < end:
        count = <int> _length(&text)
        args = []
        for _ in range(count):
            size = _length(&text)
            args.append(PyBytes_FromStringAndSize(text, size))
            text += size + 2
        propagated.append((db, args))
    return propagated


cdef size_t _length(const char** text) noexcept nogil:
    """Reads the length from a RESP header and advances past the header."""
    cdef size_t length = 0
    text[0] += 1
    while text[0][0] != c"\r":
        length = length * 10 + text[0][0] - 48
        text[0] += 1
    text[0] += 2
    return length
