# cython: language_level=3, boundscheck=False, wraparound=False
"""Transactions of compiled commands for keys served here.

A transaction that arrives complete, as in a pipeline, runs as one unit without a queue. If the client waits
for replies before EXEC, its requests go into the session's `node.client.queue.Queue`. The dispatcher uses
the same queue, so Python can add unusual requests and take over at any point. EXEC runs the queue here if all
its requests are still ordinary. Within the unit, Python runs requests whose handler returns PASS, and most
requests without keys.

Python runs all other transactions, including those longer than a megabyte.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport int64_t

from node.compiled.attributes cimport place_of, read
from node.compiled.binding cimport bind, set_last, set_time
from node.base.clock cimport now_ns
from node.compiled.gates cimport allows, may, position_keys
from node.compiled.natives cimport declare, find, is_named
from node.compiled.places cimport Py_None, Py_True, at as known, is_a
from node.compiled.plane cimport REQUEST, UNFINISHED, Native, Plane, takes
from node.compiled.propagation cimport hand_unit_over, needs_python, propagate_input, propagate_unit, serve_waiting
from node.compiled.reading cimport parse, args_of
from node.compiled.request cimport PASS
from node.compiled.running cimport end_run, look_closer, note_time, run_command
from node.compiled.tracking cimport reply_held


cdef enum:
    OTHER = -1  # not a transaction for this module
    WAIT = 0  # the input ends in the middle of a request, so more is coming
    QUEUE_BYTES = 65536  # most bytes queued here; Python enforces the limits on longer queues


cdef struct Places:
    Py_ssize_t only_queues, queue, watch

cdef Places at


cdef bint _is_ordinary(Plane plane, Native native) except -1:
    """Whether the current request, for command `native`, may run here in a transaction."""
    return (
        native is not None
        and native.run != watch
        and not native.is_of_session  # SELECT and AUTH change the context of later requests
        and (native.whole != NULL or native.fits_units or plane.rights is None and not native.command.has_keys)
        and takes(native, plane.argc)
        and position_keys(plane, native)
        and (plane.rights is None or may(plane, native))
    )


cdef bint _is_elsewhere(Plane plane, Native native, int* slot) noexcept:
    """Whether the current request's keys are outside `slot` of the earlier ones, which a cluster forbids."""
    if not plane.key_count and not plane.placed_arg:
        return False
    if slot[0] >= 0 and plane._by_slot and plane.key_slots[1] != slot[0]:
        return True
    slot[0] = plane.key_slots[1]
    return False


cdef int _scan(Plane plane, size_t position, size_t end, int* count) except -2:
    """Scans the input after MULTI; REQUEST if all `count` commands up to EXEC may run here."""
    cdef int found, slot = -1
    cdef Native native
    count[0] = 0
    while position < end:
        found = parse(plane, &position, end)
        if found != REQUEST:
            return WAIT if found == UNFINISHED else OTHER
        if is_named(plane, b"exec", 4):
            return REQUEST if count[0] else OTHER
        native = find(plane)
        if not _is_ordinary(plane, native) or _is_elsewhere(plane, native, &slot):
            return OTHER
        count[0] += 1
    return OTHER  # the input ends between requests, so the client is waiting for replies


cdef int _run_all(Plane plane, object session, size_t* position, size_t end, int count) except -1:
    """Runs the next `count` requests of the input as one unit, and writes EXEC's reply."""
    cdef int64_t since_ns = now_ns()
    cdef size_t start, out_before
    cdef object units = None, denied = None
    cdef Native native
    cdef bytes reply
    plane.reply_length(c"*", count)
    if needs_python(plane):
        units = plane._units()
        denied = _begin_unit(plane, session, units)
    plane.in_unit = True
    try:
        for _ in range(count):
            plane._start = start = position[0]
            parse(plane, position, end)
            native = find(plane)
            out_before = plane.out_bytes
            if (native.whole != NULL or native.fits_units) and run_command(plane, session, native, start, position[0]) != PASS:
                if plane.out_bytes > plane._look_above:
                    look_closer(plane, session, native, out_before, start, position[0])
                continue
            end_run(plane, session)
            if units is None:
                units = plane._units()
                denied = _begin_unit(plane, session, units)
            hand_unit_over(plane)
            set_time(plane, session)
            reply = units.run_within(session, native.command, args_of(plane), plane.key_slots[1])
            plane.reply(PyBytes_AS_STRING(reply), PyBytes_GET_SIZE(reply))
        end_run(plane, session)
    finally:
        plane.in_unit = False
        if units is None:
            propagate_unit(plane)
            serve_waiting(plane)
        else:
            hand_unit_over(plane)
            units.end_unit(session, denied)
            plane._pushes.current = None
    reply_held(plane)
    note_time(plane, plane._exec, now_ns() - since_ns, 1)
    return set_last(session, plane._exec)


cdef object _begin_unit(Plane plane, object session, object units):
    plane.is_unsettled = True
    plane._pushes.current = session
    return units.begin_unit(session)


cdef int run_transaction(Plane plane, object session, size_t* position, size_t end) except -2:
    """Runs the transaction whose MULTI ends at `position`, and advances `position` past EXEC.

    Returns the number of requests consumed, or WAIT or OTHER without having done anything.
    """
    cdef int _, count, found
    if plane.is_caching:
        return OTHER  # CLIENT CACHING must end with EXEC
    found = _scan(plane, position[0], end, &count)
    if found != REQUEST:
        return found
    end_run(plane, session)
    propagate_input(plane)
    plane.reply(b"+OK\r\n", 5)
    for _ in range(count):
        plane.reply(b"+QUEUED\r\n", 9)
    _run_all(plane, session, position, end, count)
    parse(plane, position, end)
    note_time(plane, plane._multi, 0, 1)
    return count + 2


# Transactions whose requests arrive one at a time

cdef int watch(Plane plane) except -2:
    cdef object session = <object> plane.session
    plane._open_transactions.watch(session, args_of(plane)[1:])
    bind(plane, session)  # changes now have a watcher
    plane.reply(b"+OK\r\n", 5)
    return 0


cdef bint begin_transaction(Plane plane, object session) except -1:
    """Runs MULTI; False if Python must do it."""
    cdef int64_t since_ns = now_ns()
    if not plane._is_free:
        return False
    end_run(plane, session)
    plane._open_transactions.begin(session)
    plane.reply(b"+OK\r\n", 5)
    note_time(plane, plane._multi, now_ns() - since_ns, 1)
    set_last(session, plane._multi)
    return True


cdef bint take_queued(Plane plane, object session, size_t end) except -1:
    """Handles the current request, which ends at `end`, in an open transaction; False if Python must."""
    cdef Native native
    cdef object queue
    if read(session, at.only_queues) != Py_True:
        return False
    queue = <object> read(session, at.queue)
    if end - plane._start > QUEUE_BYTES or queue.size_bytes > QUEUE_BYTES or queue.broken:
        return False
    if read(session, at.watch) != Py_None and session.watch.touched:
        return False
    if plane.rights is not None and queue.selected is not None:
        return False  # the user's rights must be checked for a database other than the session's
    if is_named(plane, b"exec", 4):
        return _execute(plane, session, queue, end)
    native = find(plane)
    if not _is_ordinary(plane, native):
        return False
    queue.add(native.command, args_of(plane), plane.key_slots[1])
    set_last(session, native.command)
    plane.reply(b"+QUEUED\r\n", 9)
    return True


cdef bint _execute(Plane plane, object session, object queue, size_t end) except -1:
    """EXEC."""
    cdef list requests = queue.requests
    cdef bytes text
    cdef char* given = plane._input
    cdef size_t start = plane._start, position = 0
    if not requests or plane._exec is None or not plane._is_free or plane.is_caching:
        return False
    if not is_a(plane.db, known.database):
        return False  # key misses must be notified
    if plane.rights is not None and not allows(plane, plane._exec):
        return False
    if read(session, at.watch) != Py_None and plane._open_transactions.is_touched(session):
        return False
    propagate_input(plane)
    text = _encoded(plane, requests)
    plane._input = PyBytes_AS_STRING(text)
    try:
        if not _may_all_run(plane, PyBytes_GET_SIZE(text)):
            return False
        plane._open_transactions.discard(session)
        bind(plane, session)  # this session may have been the only watcher
        _run_all(plane, session, &position, PyBytes_GET_SIZE(text), len(requests))
    finally:
        plane._input, plane._start = given, start
        parse(plane, &start, end)
    return True


cdef bytes _encoded(Plane plane, list requests):
    """Encodes the queued requests as they were received."""
    cdef size_t before = plane.out_bytes
    cdef bytes arg, text
    cdef list argv
    for request in requests:
        argv = request.argv
        plane.reply_length(c"*", len(argv))
        for arg in argv:
            plane.reply_length(c"$", PyBytes_GET_SIZE(arg))
            plane.reply(PyBytes_AS_STRING(arg), PyBytes_GET_SIZE(arg))
            plane.reply(b"\r\n", 2)
    text = PyBytes_FromStringAndSize(plane.out + before, plane.out_bytes - before)
    plane.out_bytes = before
    return text


cdef bint _may_all_run(Plane plane, size_t end) except -1:
    """Whether all the queued requests, now in the input, may still run here."""
    cdef size_t position = 0
    cdef int slot = -1
    cdef Native native
    while position < end:
        if parse(plane, &position, end) != REQUEST:
            return False
        native = find(plane)
        if not _is_ordinary(plane, native) or _is_elsewhere(plane, native, &slot):
            return False
    return True


def install(Plane plane, units, transactions, type session):
    """`units` returns the dispatcher, which is created later: see node.client.queue."""
    plane._open_transactions = transactions
    at.only_queues = place_of(session, "only_queues")
    at.queue = place_of(session, "queue")
    at.watch = place_of(session, "watch")
    plane._units = units
    native = declare(plane, b"WATCH", watch)
    native.keys_count, native.has_only_keys = 1, True
    native.keys[0].begin, native.keys[0].last, native.keys[0].step = 1, -1, 1
