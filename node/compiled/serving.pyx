# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The path of a client's requests, from socket to replies, without a Python object per request.

`receive` reads a socket once. `_serve_all` passes each complete request to `_serve_one`, which has three
cases: a command that may run here runs at once (running.pyx), part of a transaction goes to
transactions.pyx, and anything else is left to Python. Such requests become lists of `bytes`, and Python runs
them in order. So every gate, rare case and error is handled in one place, in Python.

The set of commands that may run here is computed when the node's state changes (natives.pyx), not each time.
"""

from cpython.bytearray cimport PyByteArray_AS_STRING
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from libc.errno cimport EAGAIN, EINTR, errno
from libc.string cimport memcpy, strerror

from node.compiled.accepting cimport Entrance
from node.compiled.attributes cimport read, write
from node.compiled.binding cimport bind, count_done, end_caching
from node.compiled.gates cimport allows, may
from node.compiled.natives cimport find, is_named
from node.compiled.places cimport Py_None, at, is_true
from node.compiled.plane cimport (
    COPIES_MAX, ODD, PARTIAL_BYTES_MAX, PIECE_BYTES, READ_BYTES, REQUEST, TRANSACTION_BYTES_MAX, UNFINISHED, ARG_BYTES_MAX, Native,
    Plane, takes,
)
from node.compiled.propagation cimport propagate_input
from node.compiled.reading cimport prefetch_requests, may_end, parse, receive_once, args_of
from node.compiled.request cimport PASS
from node.compiled.running cimport count_wait, end_run, look_closer, run_command
from node.compiled.sending cimport collect
from node.compiled.transactions cimport begin_transaction, run_transaction, take_queued
from node.compiled.waiting cimport begin_wait

from node.registry.spec import Flag

cdef enum:
    PIPELINE_BYTES = 128  # this much input is taken to be a pipeline
    EXEC_BYTES = 14
    LOGIN_ARGS_MAX = 7  # both limits are within those of node.resp.request for unauthenticated clients
    LOGIN_BYTES_MAX = 4096
    LONG_BYTES = 4096  # if an argument is missing this many bytes, the socket is read again at once

    # States of a request besides UNFINISHED, REQUEST and ODD
    TRANSACTION = 3  # it starts a transaction whose end has not arrived
    STOPPED = 4  # the client is blocked or gone: the remaining input is held or dropped
    LATER = 5  # no time is left for it in this turn

cdef object _NO_AUTH = int(Flag.NO_AUTH)


cdef int receive(Plane plane, object connection) except -1:
    """Reads the socket once and serves the complete requests; 1 if some are left for the next turn."""
    cdef object partial = <object> read(connection, at.connection_partial)
    cdef size_t held = 0
    cdef ssize_t got
    if plane._busy:
        plane.is_unsettled = True
        connection.readable()
        return 0
    if partial is not None:
        held = len(partial)
    got = receive_once(connection, plane._buffer + held)
    if got < 0 and errno == EAGAIN and type(partial) is bytes:
        got = 0  # complete requests may be left from the last turn
    elif got == 0 and plane._io is None and (<Entrance> plane.entrance).dismiss(connection):
        return 0
    elif got <= 0:
        was_unsettled = plane.is_unsettled
        plane.is_unsettled = True
        if got == 0:
            if connection.hung_up() is True:
                plane.is_unsettled = was_unsettled  # nobody needs to be notified
        elif errno != EAGAIN and errno != EINTR:
            connection.fail(strerror(errno).decode())
        return 0
    return serve_input(plane, connection, plane._buffer + held, got)


cdef int serve_input(Plane plane, object connection, char* data, size_t size) except -1:
    """Serves received bytes. `data` is in a thread's batch, or in `_buffer` after space for the leftover."""
    cdef object session = <object> read(connection, at.connection_session)
    cdef size_t end
    plane._stats.received(size)
    plane.received = size
    write(session, at.session_seen, plane._now.steady_ms)
    end = _join_partial(plane, connection, data, size)
    if not end:
        return 0
    plane._busy = plane._may_lend = True
    plane._lent_count = plane._lent_bytes = plane.done = 0
    plane.for_python = None
    try:
        return _serve_all(plane, connection, session, end)
    except Exception:
        _abandon(plane)
        raise
    finally:
        plane._busy = plane._may_lend = False


cdef int _abandon(Plane plane) except -1:
    """After an internal error: propagates the writes that ran, and leaves nothing for the next client."""
    plane._running = plane.for_python = None
    plane._calls = plane._lent_count = plane._lent_bytes = 0
    plane.forget_reply()
    return propagate_input(plane)


def being_served(Plane plane not None):
    """The session whose input is being served and the compiled command that is running; None for each if none."""
    if not plane._busy:
        return None, None
    return <object> plane.session, None if plane._running is None else plane._running.command


cdef size_t _join_partial(Plane plane, object connection, char* data, size_t size) except? 0:
    """Sets the plane's input to the leftover of the last read plus `data`.

    Returns the end offset, or 0 if the input is only a transaction that is still incomplete.
    """
    cdef object partial = <object> read(connection, at.connection_partial)
    cdef size_t held, end
    if partial is None:
        plane._input = data
        return size
    held = len(partial)
    end = held + size
    plane._input = plane._buffer
    if data != plane._buffer + held:
        memcpy(plane._buffer + held, data, size)
    if type(partial) is bytearray:  # a long transaction: copied only once its end may have arrived
        partial += PyBytes_FromStringAndSize(plane._buffer + held, size)
        if end <= TRANSACTION_BYTES_MAX and not may_end(PyByteArray_AS_STRING(partial), held - EXEC_BYTES, end):
            return 0
        memcpy(plane._buffer, PyByteArray_AS_STRING(partial), held)
    else:
        memcpy(plane._buffer, PyBytes_AS_STRING(partial), held)
    write(connection, at.connection_partial, None)
    return end


cdef int _serve_all(Plane plane, object connection, object session, size_t end) except -1:
    """Serves the requests in the input, up to offset `end`."""
    cdef size_t position = 0, near = 0
    cdef int found = REQUEST, requests = 0
    bind(plane, session)
    while position < end:
        if position >= near and end - position >= PIPELINE_BYTES and not plane.is_guarded:
            near = prefetch_requests(plane, position, end)
        if plane.for_python is not None and position > PARTIAL_BYTES_MAX + READ_BYTES:
            found = LATER  # a long transaction that Python runs
            break
        plane._start = position
        plane.missing = 0
        found = parse(plane, &position, end)
        if found == UNFINISHED and _is_stranger(plane, session):
            found = ODD
        elif plane.missing >= LONG_BYTES and _receive_more(plane, connection, &end):
            position = plane._start
            continue
        if found == REQUEST and plane.argc:
            requests += 1
            found = _serve_one(plane, connection, session, &position, end)
            if found == STOPPED:
                return 0
        if found != REQUEST:
            position = plane._start
            break
    plane._stats.batches += requests != 0
    plane._stats.requests += requests
    _count_runs(plane, session)
    propagate_input(plane)
    if plane.for_python is not None and not _run_in_python(plane, connection):
        if position < end:
            connection.hold(PyBytes_FromStringAndSize(plane._input + position, end - position))
        return 0
    collect(plane, connection)
    if position < end:
        _keep_rest(plane, connection, PyBytes_FromStringAndSize(plane._input + position, end - position), found)
    return found == LATER


cdef bint _receive_more(Plane plane, object connection, size_t* end) except -1:
    """The input ends inside a long argument: reads whatever else the socket already has."""
    cdef ssize_t got
    if plane._input != plane._buffer or end[0] > TRANSACTION_BYTES_MAX or read(connection, at.connection_ssl) != Py_None:
        return False
    got = receive_once(connection, plane._buffer + end[0])
    if got <= 0:
        return False  # the next read finds the cause
    plane._stats.received(got)
    plane.received += got
    end[0] += got
    return True


cdef int _keep_rest(Plane plane, object connection, bytes rest, int found) except -1:
    """Keeps the unprocessed input for the next read."""
    cdef size_t most = max(<size_t> PARTIAL_BYTES_MAX, min(COPIES_MAX * plane.received, <size_t> ARG_BYTES_MAX))
    if found == LATER or (found in (UNFINISHED, TRANSACTION) and <size_t> len(rest) <= most):
        write(connection, at.connection_partial, rest)
    elif found == TRANSACTION:
        write(connection, at.connection_partial, bytearray(rest))
    else:
        plane.is_unsettled = True
        connection.feed(rest)
    return 0


cdef int _serve_one(Plane plane, object connection, object session, size_t* position, size_t end) except -1:
    """Serves the current request, which ends at `position`, or queues it for Python.

    Returns REQUEST to continue, or TRANSACTION, STOPPED or ODD.
    """
    cdef Native native = None
    cdef int found = PASS
    if not plane.is_guarded:
        native = _find_allowed(plane)
    elif _is_stranger(plane, session):
        native = _find_login(plane, position[0])
        if native is None:
            return ODD
    elif plane.for_python is None and take_queued(plane, session, position[0]):
        plane.done += 1
        bind(plane, session)
        return REQUEST
    if plane._lent_count and (native is None or not native.reads_keys):
        collect(plane, connection)  # before anything changes
    if native is not None:
        if takes(native, plane.argc):
            found = _run_here(plane, connection, session, native, position[0], end)
    elif not plane.is_guarded and plane._multi is not None and is_named(plane, b"multi", 5):
        found = _begin_here(plane, connection, session, position, end)
    if found != PASS:
        return found
    _count_runs(plane, session)
    if plane.for_python is None:
        plane.for_python = []
    plane.for_python.append(args_of(plane))
    return REQUEST


cdef inline bint _is_stranger(Plane plane, object session) noexcept:
    """Whether the client is unauthenticated. Except for logins, Python's stricter parser reads its input."""
    return plane.is_guarded and not is_true(session, at.session_authenticated)


cdef Native _find_login(Plane plane, size_t end):
    """The current request's command if it is a login that may run here, else None."""
    cdef Native native = find(plane)
    if native is None or plane.for_python is not None or not takes(native, plane.argc) or not native.command.flags & _NO_AUTH:
        return None
    return native if plane.argc <= LOGIN_ARGS_MAX and end - plane._start <= LOGIN_BYTES_MAX else None


cdef inline Native _find_allowed(Plane plane):
    """The current request's command; None if it may not run here or needs Python's ACL check."""
    cdef Native native = find(plane)
    if native is not None and plane.rights is not None and not may(plane, native):
        return None
    return native


cdef int _run_here(Plane plane, object connection, object session, Native native, size_t position, size_t end) except -2:
    """Runs the current request; PASS if Python must run it after all."""
    cdef size_t out_before
    if plane.for_python is not None:
        if not _run_python_first(plane, connection, session, end):
            return STOPPED
        native = None if plane.is_guarded else _find_allowed(plane)
        if native is None:
            return PASS
    out_before = plane.out_bytes + plane._lent_bytes
    if run_command(plane, session, native, plane._start, position) == PASS:
        if native.whole == NULL or not plane.waits or position != end or not begin_wait(plane, connection, session, native):
            return PASS
        count_wait(plane, native)
    plane.done += 1
    if plane.is_caching:
        end_caching(plane, session, native)
    if plane.out_bytes + plane._lent_bytes > plane._look_above:
        look_closer(plane, session, native, out_before, plane._start, position)
    if plane.out_bytes + plane._lent_bytes > PIECE_BYTES:
        collect(plane, connection)
        if is_true(connection, at.connection_queued) and not connection.is_within_output_limit():
            plane.is_unsettled = True
            _count_runs(plane, session)
            propagate_input(plane)
            return STOPPED
    return REQUEST


cdef int _begin_here(Plane plane, object connection, object session, size_t* position, size_t end) except -2:
    """Handles MULTI, and runs the transaction if all of it has arrived. PASS leaves it to Python."""
    cdef size_t start = plane._start
    cdef int ran
    if plane.for_python is not None and not _run_python_first(plane, connection, session, end):
        return STOPPED
    if plane.is_guarded or (plane.rights is not None and not (allows(plane, plane._multi) and allows(plane, plane._exec))):
        return PASS
    if read(session, at.session_watch) == Py_None:  # otherwise EXEC must check the watched keys
        ran = run_transaction(plane, session, position, end)
        if ran > 0:
            plane.done += ran
            return REQUEST
        if ran == 0 and end - start <= TRANSACTION_BYTES_MAX:
            return TRANSACTION
        parse(plane, &start, end)  # makes MULTI the current request again
    if not begin_transaction(plane, session):
        return PASS
    plane.done += 1
    plane.is_guarded = True
    return REQUEST


cdef int _count_runs(Plane plane, object session) except -1:
    """Adds the requests that ran here to the statistics."""
    if plane.done:
        end_run(plane, session)
        count_done(plane, session, plane.done)
        plane.done = 0
    return 0


cdef bint _run_python_first(Plane plane, object connection, object session, size_t end) except -1:
    """Runs the requests queued for Python first; False if the current request must wait or will never run."""
    if _run_in_python(plane, connection):
        bind(plane, session)
        return True
    connection.hold(PyBytes_FromStringAndSize(plane._input + plane._start, end - plane._start))
    return False


cdef bint _run_in_python(Plane plane, object connection) except -1:
    """Runs the requests queued for Python; False if the following ones must wait or will never run."""
    cdef list requests = plane.for_python
    plane.for_python = None
    plane.is_unsettled = True
    propagate_input(plane)
    collect(plane, connection)
    return connection.serve(requests)
