# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""CLIENT TRACKING: remembers which clients read a key, and notifies them when it changes."""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE

from node.compiled.plane cimport Plane
from node.engine.request cimport Change


cdef int remember_reader(Plane plane) except -1:
    """Records that the tracking client has read the current request's keys."""
    cdef int at, arg
    for at in range(plane.key_count):
        arg = plane.key_args[at]
        plane._invalidation.keys.hold(plane.argv[arg], plane.sizes[arg], plane.reader)
    if plane._invalidation.has_too_many():
        plane.is_unsettled = True
        current, plane._pushes.current = plane._pushes.current, <object> plane.session
        plane._invalidation.on_too_many()
        plane._pushes.current = current
        if not plane.in_unit:
            reply_held(plane)
    return 0


cdef int invalidate(Plane plane, object session) except -1:
    """Notifies tracking clients of the current request's changes."""
    cdef Change* change
    cdef object current
    cdef int at
    for at in range(plane.change_count):
        change = &plane.changes[at]
        if not plane._invalidation.concerns(change):
            continue
        plane.is_unsettled = True
        current, plane._pushes.current = plane._pushes.current, session
        try:
            plane._invalidation.key_changed(PyBytes_FromStringAndSize(change.key, change.size), session)
        except Exception as failed:
            plane._after.containment.observer_failed(failed)
        plane._pushes.current = current
    return 0 if plane.in_unit else reply_held(plane)


cdef int reply_held(Plane plane) except -1:
    """Appends to the client's reply the pushes that were held back while its command ran."""
    cdef list held = plane._pushes.held
    if held:
        for message in held:
            plane.reply(PyBytes_AS_STRING(message), PyBytes_GET_SIZE(message))
        held.clear()
    return 0
