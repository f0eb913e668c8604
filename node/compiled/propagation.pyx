# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Propagates a command's changes to replicas and the append-only file, and notifies watchers."""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.list cimport PyList_GET_SIZE
from libc.stdint cimport int64_t
from libc.string cimport memcmp

from node.compiled.attributes cimport add, read, write
from node.compiled.places cimport at
from node.compiled.plane cimport Native, Plane
from node.compiled.reading cimport header, args_of
from node.compiled.tracking cimport invalidate, reply_held
from node.engine.command cimport changes_in, rewritten_in
from node.compiled.waiting cimport Queues
from node.engine.request cimport NOT_REWRITTEN, Request

from node.resp.encode import command as encoded_command

cdef const char* MULTI_TEXT = b"*1\r\n$5\r\nMULTI\r\n"
cdef const char* EXEC_TEXT = b"*1\r\n$4\r\nEXEC\r\n"

cdef enum:
    MULTI_BYTES = 15
    EXEC_BYTES = 14

    # Who must be notified of a change
    BY_NOBODY = 0
    BY_THE_WAITING = 1
    BY_WATCHERS = 2  # of all kinds


cdef int apply(Plane plane, object session, Native native, size_t start, size_t end, int changes) except -2:
    """Counts and propagates the current request's changes and notifies watchers; returns their number."""
    try:
        return _apply(plane, session, native, start, end, changes)
    except Exception as failed:  # watchers and blocked clients catch their own
        plane._after.containment.propagation_failed(failed)
        raise


cdef inline int _apply(Plane plane, object session, Native native, size_t start, size_t end, int changes) except -2:
    cdef int heard = _heard(plane) if plane.is_watched() else BY_NOBODY
    if heard == BY_WATCHERS or (plane.has_expired and not plane.in_unit):
        propagate_input(plane)  # earlier writes go first
        _apply_in_python(plane, session, native)
        return changes
    if plane.has_expired:
        _propagate_expired(plane)
        if not plane.change_count:
            return changes
        changes = plane.change_count
    add(plane._changes, at.changes_total, changes)
    if plane._invalidates:
        invalidate(plane, session)
    if plane.rewritten_count != NOT_REWRITTEN:
        propagate_input(plane)
        if plane.rewritten_count == 1:
            propagate(plane, plane.rewritten.start, plane.rewritten.size)
        elif plane.rewritten_count:
            told = in_one(plane)
            propagate(plane, PyBytes_AS_STRING(told), PyBytes_GET_SIZE(told))
    elif plane.in_unit:
        if PyList_GET_SIZE(plane._sinks):
            propagate(plane, plane._input + start, end - start)
    elif PyList_GET_SIZE(plane._sinks):
        if start != plane._told_to:
            propagate_input(plane)
            plane._told_from = start
        plane._told_to = end
    if heard == BY_THE_WAITING and not plane.in_unit:
        propagate_input(plane)  # must precede the pops of the blocked clients
        (<Queues> plane.queues).serve_now()
    return changes


cdef bytes in_one(Request request):
    """The commands to propagate instead of the request; several are wrapped in MULTI and EXEC."""
    cdef bytes told = PyBytes_FromStringAndSize(request.rewritten.start, request.rewritten.size)
    return told if request.rewritten_count == 1 else MULTI_TEXT + told + EXEC_TEXT


cdef bint needs_python(Plane plane) noexcept:
    """Whether Python must know of a unit from its start, because a watcher there inspects each change."""
    return plane.is_watched() and not plane._is_only_waited


cdef int _heard(Plane plane) except -1:
    """Which watchers must be notified of the request's changes.

    If the only watchers are blocked clients and clients with WATCH, they are notified only when one of their
    keys changed: most systems have some such client, and the others should not pay for it.

    In a unit (a transaction or script), they are notified at once and blocked clients are served at its end.
    """
    cdef int number, heard = BY_NOBODY
    cdef bint is_touched = False
    cdef tuple name
    cdef Queues queues = plane.queues
    if not plane._is_only_waited:
        return BY_WATCHERS
    for number in range(plane.change_count):
        change = &plane.changes[number]
        name = (change.db, PyBytes_FromStringAndSize(change.key, change.size))
        if plane._watched and name in plane._watched:
            if not plane.in_unit:
                return BY_WATCHERS
            is_touched = True
        if name in (plane._waited if change.event[0] else plane._after.claimed):
            if queues is None or (plane._invalidates and not plane.in_unit):
                return BY_WATCHERS
            queues.ready[name] = None
            heard = BY_THE_WAITING
    if plane.in_unit and plane.has_expired:
        plane._after.notice_in_unit(plane._changes.log, plane._noticed)
    if is_touched:
        plane._after.notice_in_unit(changes_in(plane), plane._noticed)
    return heard


cdef int serve_waiting(Plane plane) except -1:
    """Serves blocked clients after a unit that ran without Python."""
    if (<Queues> plane.queues).ready:
        plane.queues.serve()
    return 0


cdef int _apply_in_python(Plane plane, object session, Native native) except -1:
    """Applies changes as for a command run in Python: propagates them and notifies watchers."""
    cdef object call = <object> read(session, at.session_call)
    cdef list argv = args_of(plane)
    plane.is_unsettled = True
    write(call, at.call_slot, plane.placed_slot)
    plane._changes.log += changes_in(plane)
    if plane.rewritten_count != NOT_REWRITTEN:
        plane._changes.rewritten = rewritten_in(plane, plane.db.index)
    write(call, at.call_now, plane.now_ms)
    if plane.in_unit:  # the unit was started elsewhere
        plane._after.apply(session, native.command, argv)
        return 0
    plane._pushes.current = session
    plane._after.apply(session, native.command, argv)
    plane._pushes.current = None
    return reply_held(plane)


cdef int propagate_input(Plane plane) except -1:
    """Propagates the pending range of consecutive writes verbatim from the input."""
    if plane._told_to > plane._told_from:
        propagate(plane, plane._input + plane._told_from, plane._told_to - plane._told_from)
    plane._told_from = plane._told_to = 0
    return 0


cdef int propagate(Plane plane, const char* data, size_t size) except -1:
    """Sends encoded commands to replicas and the AOF; in a transaction, buffers them until its end."""
    cdef bytes commands
    if plane.in_unit:
        # Several commands come wrapped in MULTI and EXEC, but the whole unit gets only one such pair.
        if size > MULTI_BYTES and memcmp(data, MULTI_TEXT, MULTI_BYTES) == 0:
            data += MULTI_BYTES
            size -= MULTI_BYTES + EXEC_BYTES
            plane._unit_commands += 1
        plane._unit_commands += 1
        plane._unit += data[:size]
        return 0
    commands = PyBytes_FromStringAndSize(data, size)
    plane.is_unsettled = True
    return feed_sinks(plane, plane.db.index, commands)


cdef int feed_sinks(Plane plane, int db_index, bytes commands) except -1:
    """Gives encoded commands to replicas and the AOF, or stops the node."""
    try:
        for sink in plane._sinks:
            plane._encoded[sink](db_index, commands)
    except Exception as failed:
        plane._after.containment.propagation_failed(failed)
    return 0


cdef int _propagate_expired(Plane plane) except -1:
    """Propagates the keys that a command in a transaction found expired, ahead of the command's changes."""
    cdef bytes told
    if plane._invalidates:
        plane.is_unsettled = True
        current, plane._pushes.current = plane._pushes.current, <object> plane.session
        plane._after.notify(plane._noticed, plane._changes.log)
        plane._pushes.current = current
    if PyList_GET_SIZE(plane._sinks):
        for _, words in plane._changes.expired:
            told = encoded_command(words)
            propagate(plane, PyBytes_AS_STRING(told), PyBytes_GET_SIZE(told))
    plane._changes.clear()
    return 0


cdef int propagate_unit(Plane plane) except -1:
    """Propagates a transaction's buffered writes."""
    cdef bytes commands
    if plane._unit_commands:
        commands = bytes(plane._unit)
        if plane._unit_commands > 1:
            commands = MULTI_TEXT + commands + EXEC_TEXT
        propagate(plane, PyBytes_AS_STRING(commands), PyBytes_GET_SIZE(commands))
        plane._unit.clear()
        plane._unit_commands = 0
    return 0


cdef int hand_unit_over(Plane plane) except -1:
    """Hands the buffered writes to Python, which runs part of the transaction and so propagates all of it."""
    if plane._unit_commands:
        for words in _commands_in(bytes(plane._unit)):
            plane._after.propagate(plane.db.index, words)
        plane._unit.clear()
        plane._unit_commands = 0
    return 0


cdef list _commands_in(bytes encoded):
    """Decodes the commands that a handler encoded for propagation. MULTI and EXEC are re-added later."""
    cdef const char* text = PyBytes_AS_STRING(encoded)
    cdef size_t here = 0, end = PyBytes_GET_SIZE(encoded)
    cdef int64_t count, size
    cdef list commands = [], words
    while here < end:
        header(text, &here, end, &count)
        words = []
        for _ in range(count):
            header(text, &here, end, &size)
            words.append(PyBytes_FromStringAndSize(text + here, size))
            here += size + 2
        commands.append(words)
    return commands[1:len(commands) - 1] if commands[0] == [b"MULTI"] else commands
