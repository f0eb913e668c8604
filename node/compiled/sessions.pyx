# cython: language_level=3, boundscheck=False, wraparound=False
"""Connection setup commands: HELLO, AUTH, SELECT, and those with which a client describes itself.

They affect only the client's session, so they skip the steps that other Python commands need: the gates
(none applies), change handling, and settling the turn. `run` calls the handler in `node.commands`. The
shortest commands are also implemented here, for valid requests; the Python handler reports all errors.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from cpython.long cimport PyLong_AsLongLong
from libc.stdint cimport int64_t

from node.compiled.attributes cimport place_of, read, write
from node.compiled.binding cimport bind, count_done, set_last, set_time
from node.compiled.natives cimport declare
from node.compiled.places cimport at
from node.compiled.plane cimport Handler, Plane
from node.compiled.propagation cimport propagate_input
from node.compiled.reading cimport args_of
from node.compiled.request cimport PASS
from node.engine.numbers cimport parse_integer

from node.base.errors import CommandError
from node.resp.encode import error

cdef Py_ssize_t _id, _name, _lib_name, _lib_version  # attribute offsets in a session


cdef int run(Plane plane) except -2:
    cdef object session = <object> plane.session
    cdef object command = plane._running.command
    cdef object reply
    if plane.is_subscribed:
        return PASS  # what a subscriber may run depends on the protocol, which HELLO changes
    begin_in_python(plane, session)
    try:
        reply = command.run(session.call, args_of(plane))
    except CommandError as refused:
        command.counts.failed += 1
        plane._stats.count_error(refused.text)
        reply = error(refused.text)
    plane.reply(PyBytes_AS_STRING(reply), PyBytes_GET_SIZE(reply))
    bind(plane, session)
    return 0


cdef int begin_in_python(Plane plane, object session) except -1:
    """Flushes pending propagation and counts, so that Python sees the effects of earlier requests."""
    propagate_input(plane)
    if plane.done:
        count_done(plane, session, plane.done)
        plane.done = 0
    set_time(plane, session)
    return set_last(session, plane._running.command)


cdef int select(Plane plane) except -2:
    cdef object call = <object> read(<object> plane.session, at.session_call)
    cdef int64_t index
    if plane.is_subscribed or not parse_integer(plane.argv[1], plane.sizes[1], &index):
        return run(plane)
    if index != plane.db.index:
        if plane.db.is_clustered or not 0 <= index < len(call.databases):
            return run(plane)
        propagate_input(plane)  # pending writes belong to the previous database
        write(call, at.call_db, call.databases[index])
        bind(plane, <object> plane.session)
    return plane.reply(b"+OK\r\n", 5)


cdef int client_id(Plane plane) except -2:
    if plane.is_subscribed:
        return run(plane)
    return plane.reply_integer(PyLong_AsLongLong(<object> read(<object> plane.session, _id)))


cdef int set_name(Plane plane) except -2:
    return _set_text(plane, _name, 2)


cdef int set_info(Plane plane) except -2:
    if plane.arg_is(2, b"lib-name"):
        return _set_text(plane, _lib_name, 3)
    if plane.arg_is(2, b"lib-ver"):
        return _set_text(plane, _lib_version, 3)
    return run(plane)


cdef int _set_text(Plane plane, Py_ssize_t position, int arg) except -2:
    """Stores argument `arg` in a session attribute, if it is printable and has no spaces."""
    cdef size_t number
    if plane.is_subscribed:
        return run(plane)
    for number in range(plane.sizes[arg]):
        if not c"!" <= plane.argv[arg][number] <= c"~":
            return run(plane)
    write(<object> plane.session, position, plane.arg(arg))
    return plane.reply(b"+OK\r\n", 5)


cdef int _declare(Plane plane, bytes name, Handler handler) except -1:
    declare(plane, name, handler).is_of_session = True
    return 0


def install(Plane plane not None, type session not None):
    """`session` is the class."""
    global _id, _name, _lib_name, _lib_version
    _id, _name = place_of(session, "id"), place_of(session, "name")
    _lib_name, _lib_version = place_of(session, "lib_name"), place_of(session, "lib_version")
    for name in (b"AUTH", b"CLIENT|CACHING", b"CLIENT|GETNAME", b"HELLO"):
        _declare(plane, name, run)
    _declare(plane, b"CLIENT|ID", client_id)
    _declare(plane, b"CLIENT|SETINFO", set_info)
    _declare(plane, b"CLIENT|SETNAME", set_name)
    _declare(plane, b"SELECT", select)
