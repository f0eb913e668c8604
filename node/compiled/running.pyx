# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Runs a command and records how long it took."""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport INT64_MIN, int64_t, uint32_t

from node.compiled.attributes cimport read
from node.compiled.binding cimport set_last
from node.registry.call_counts cimport CallCounts
from node.base.clock cimport now_ns
from node.compiled.gates cimport list_keys, position_keys
from node.compiled.places cimport at
from node.compiled.plane cimport INPUT_BYTES_MAX, Native, Plane
from node.compiled.propagation cimport apply
from node.compiled.reading cimport parse, args_of
from node.compiled.request cimport PASS
from node.compiled.tracking cimport remember_reader
from node.engine.records cimport note_of
from node.engine.request cimport Key
from node.engine.table cimport note_at

from node.compiled.waiting import tell_slow


cdef int run_command(Plane plane, object session, Native native, size_t start, size_t end) except -2:
    """Runs a compiled command, times it, and applies its changes."""
    cdef int changes, arg
    cdef size_t before = plane.out_bytes
    if not position_keys(plane, native):
        plane.waits = False
        return PASS
    if native is not plane._running or plane.argc > native.short_args or not plane._by_run:
        if plane._calls:
            end_run(plane, session)
        plane._running = native
        plane._first = start
        plane._since_ns = now_ns()
    if native.whole != NULL:
        changes = _run_whole(plane, session, native)
    else:
        changes = native.run(plane)
    if changes == PASS:
        plane.out_bytes = before
        if not plane._calls:
            plane._running = None
        return PASS
    plane._calls += 1
    if native.notes_use and (native.whole == NULL or not plane.error.size):
        for arg in range(plane.key_count):
            _note_use(plane, native, plane.key_args[arg])
    if changes:
        changes = apply(plane, session, native, start, end, changes)
    if plane.reader and native.reads_keys:
        remember_reader(plane)
    return changes


cdef int _run_whole(Plane plane, object session, Native native) except -2:
    """Runs an engine command. Returns the number of changes, counting expiry, or PASS if it must block."""
    cdef object why
    plane.run(native.whole)
    if plane.error.size:
        if plane.from_primary:
            return PASS  # Python handles errors of commands from the primary
        why = PyBytes_FromStringAndSize(plane.error.start, plane.error.size)
        native.command.counts.failed += 1
        plane._stats.count_error(why)
        plane.reply(b"-", 1)
        plane.reply(plane.error.start, plane.error.size)
        plane.reply(b"\r\n", 2)
    elif plane.waits:
        return PASS
    return plane.change_count + plane.has_expired


cdef int _note_use(Plane plane, Native native, int arg) except -1:
    """Records an access to the key in argument `arg`. It must not expire the key, because the command has
    run, and expiry is propagated before a command.
    """
    cdef Key key
    cdef uint32_t before, after
    cdef int64_t now_ms = plane.now_ms
    plane.now_ms = INT64_MIN
    plane.find(&key, arg)
    plane.now_ms = now_ms
    if key.record != NULL:
        before = note_of(key.record)
        after = plane._uses.used(before, now_ms, native.writes, plane._touches or native.always_touches)
        if after != before:
            note_at(key.entry, after)
    return 0


cdef int look_closer(Plane plane, object session, Native native, size_t out_before, size_t start, size_t end) except -1:
    """Inspects the request that has just run, input `start` to `end`: see node.observe.closer_look."""
    cdef int64_t request_bytes = end - start, reply_bytes = plane.out_bytes + plane._lent_bytes - out_before
    if request_bytes >= plane._large_request or reply_bytes >= plane._large_reply:
        plane._look.on_large(session, native.command, args_of(plane), request_bytes, reply_bytes)
    if plane._costs is not None and list_keys(plane, native):
        end_run(plane, session)
        plane._costs.add(
            plane.argv, plane.sizes, plane.key_args, plane.key_count, plane._took_ns, request_bytes + reply_bytes
        )
    return 0


cdef int count_wait(Plane plane, Native native) except -1:
    """Counts a request that blocked its client as a call, although `run_command` returned PASS."""
    plane._running = native
    plane._calls += 1
    return 0


cdef int end_run(Plane plane, object session) except -1:
    """Ends a run of requests for the same command with one clock read: see node.observe.commandstats."""
    cdef int64_t elapsed_ns
    cdef object command
    cdef int calls = plane._calls
    cdef size_t position
    if not calls:
        plane._running = None
        return 0
    plane._took_ns = elapsed_ns = now_ns() - plane._since_ns
    command = plane._running.command
    note_time(plane, command, elapsed_ns, calls)
    if not plane.in_unit:
        set_last(session, command)
    plane._calls = 0
    plane._running = None
    if elapsed_ns >= plane._slow_ns and calls == 1:
        position = plane._first
        parse(plane, &position, INPUT_BYTES_MAX)
        tell_slow(plane._timing, session.blocked, session, command, args_of(plane), elapsed_ns)
        position = plane._start
        parse(plane, &position, INPUT_BYTES_MAX)  # the current request has yet to run
    return 0


cdef int note_time(Plane plane, object command, int64_t elapsed_ns, int calls) noexcept:
    """Counts `calls` calls and their total time."""
    (<CallCounts> <object> read(command, at.command_counts)).count(elapsed_ns, calls)
    if not plane.in_unit:
        plane._stats.commands_ns += elapsed_ns
    return 0
