# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Binds the plane to the session being served: loads the session's state, and updates its statistics."""

from cpython.bytearray cimport PyByteArray_AS_STRING
from cpython.list cimport PyList_GET_SIZE
from cpython.object cimport PyObject

from node.compiled.attributes cimport add, read, write
from node.compiled.places cimport Py_None, at, is_a, is_true
from node.compiled.plane cimport Native, Plane


cdef bint bind(Plane plane, object session) except -1:
    """Loads a session's state and database. Sets and returns `is_guarded`: its requests must go to Python."""
    cdef Py_ssize_t others
    cdef object call = <object> read(session, at.session_call)
    plane.session = <PyObject*> session
    plane.db = <object> read(call, at.call_db)
    plane.slots = plane.db.slots
    plane._served_owner = <object> read(call, at.call_served)
    plane._served = <const unsigned char*> PyByteArray_AS_STRING(plane._served_owner)
    plane.version = 2 if read(call, at.call_reply) == at.resp2 else 3
    plane.rights = <object> read(session, at.session_rights)
    plane.is_subscribed = read(session, at.session_subscriptions) != Py_None
    plane._touches = not is_true(session, at.session_no_touch)
    plane.reader, plane.is_caching = 0, False
    if read(session, at.session_tracked) != Py_None:
        tracked = session.tracked
        plane.is_caching = tracked.caching
        if tracked.notes_reads:
            plane.reader = session.id
    plane._tells_bytes, plane._is_only_waited, plane._invalidates = True, False, False
    if PyList_GET_SIZE(plane._watchers):
        plane._invalidates = plane._noticed in plane._watchers
        others = PyList_GET_SIZE(plane._watchers) - plane._invalidates
        plane._tells_bytes = others == 0
        plane._is_only_waited = others != 0 and others == (len(plane._waited) != 0) + (len(plane._watched) != 0)
    plane.is_followed = plane.has_followers()
    for sink in plane._sinks:
        if sink not in plane._encoded:
            plane._tells_bytes = plane._is_only_waited = False
    plane.is_guarded = not is_a(plane.db, at.database) or is_true(session, at.session_peculiar)
    return plane.is_guarded


cdef int end_caching(Plane plane, object session, Native native) except -1:
    """Clears CLIENT CACHING after the command that it applied to."""
    if not native.command.name.startswith(b"CLIENT|"):
        session.tracked.caching = False
        bind(plane, session)
    return 0


cdef int set_time(Plane plane, object session) except -1:
    """Sets the time in the session's call, before Python runs something for it."""
    write(<object> read(session, at.session_call), at.call_now, plane.now_ms)
    return 0


cdef int set_last(object session, object command) except -1:
    write(session, at.session_last, command)
    return 0


cdef int count_done(Plane plane, object session, int done) except -1:
    plane._stats.commands_processed += done
    add(session, at.session_total, done)
    return 0
