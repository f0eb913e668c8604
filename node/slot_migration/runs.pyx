# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Single-key commands in atomic slot migration: the source filters them by slot, and the target runs them.

All other cases are left to `node.slot_migration`.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport int64_t

from node.compiled.reading cimport header
from node.engine.command cimport Whole, rewritten_in, run_args
from node.engine.crc16 cimport slot_of
from node.engine.request cimport NOT_REWRITTEN, Request


cdef list _args(const char* text, size_t here, size_t end):
    cdef int64_t count, size, _
    cdef list words = []
    header(text, &here, end, &count)
    for _ in range(count):
        header(text, &here, end, &size)
        words.append(PyBytes_FromStringAndSize(text + here, size))
        here += size + 2
    return words


def by_taker(bytes encoded not None, dict of_one_key not None, dict takers not None):
    """Splits a sequence of complete commands by the taker (recipient) of their slot, keeping their order.

    Commands named in `of_one_key` are returned as (taker, encoded), with consecutive ones merged, and dropped
    if their slot has no taker. Every other command is returned as (None, arguments).
    """
    cdef const char* text = PyBytes_AS_STRING(encoded)
    cdef size_t here = 0, end = PyBytes_GET_SIZE(encoded), start, run_start = 0
    cdef int64_t count, size, arg
    cdef list found = []
    cdef bint has_one_key = False
    running = None
    while here < end:
        start, taker = here, None
        header(text, &here, end, &count)
        for arg in range(count):
            header(text, &here, end, &size)
            if arg == 0:
                has_one_key = count > 1 and text[here:here + size] in of_one_key
            elif arg == 1 and has_one_key:
                taker = takers.get(slot_of(text + here, size))
            here += size + 2
        if taker is not running:
            if running is not None:
                found.append((running, encoded[run_start:start]))
            running, run_start = taker, start
        if not has_one_key:
            found.append((None, _args(text, start, end)))
    if running is not None:
        found.append((running, encoded[run_start:]))
    return found


def encoded_bytes(list requests not None):
    """The size of the requests on the wire."""
    cdef size_t total = 0
    cdef list argv
    cdef bytes arg
    for argv in requests:
        total += _head_bytes(len(argv))
        for arg in argv:
            total += _head_bytes(PyBytes_GET_SIZE(arg)) + PyBytes_GET_SIZE(arg) + 2
    return total


cdef inline size_t _head_bytes(size_t number) noexcept:
    cdef size_t size = 4
    while number >= 10:
        number //= 10
        size += 1
    return size


def run_ordinary(list requests not None, dict of_one_key not None, bytearray served not None, call, propagate):
    """Runs requests in the database of `call`; returns how many ran.

    Stops at the first request that is not an engine command, is for a slot that is not `served`, or fails.
    That request changes nothing.
    """
    cdef Request request
    cdef list argv
    cdef bytes key
    cdef int done = 0, index = call.db.index, arity = 0
    cdef int64_t change_count = 0
    cdef Whole handler = None
    name = None
    for argv in requests:
        if argv[0] != name:
            name = argv[0]
            command = of_one_key.get(name)
            if command is None or not command.has_one_key or type(command.run) is not Whole:
                break
            handler, arity = command.run, command.arity
        if len(argv) != arity if arity > 0 else len(argv) < -arity:
            break
        key = argv[1]
        if not served[slot_of(PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key))]:
            break
        request = run_args(handler, call, argv, False)
        if request.error.size:
            break
        request.forget_reply()
        done += 1
        change_count += request.change_count
        if request.change_count and request.is_followed:
            for db_index, words in [(index, argv)] if request.rewritten_count == NOT_REWRITTEN else rewritten_in(request, index):
                propagate(db_index, words)
    call.changes.total += change_count
    return done
