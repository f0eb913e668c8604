# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The ordinary cases of PING, ECHO and TIME."""

from node.base.clock cimport time_of_day, timespec
from node.compiled.natives cimport declare
from node.compiled.plane cimport Plane
from node.compiled.request cimport PASS


cdef int ping(Plane plane) except -2:
    if plane.argc > 2:
        return PASS
    if plane.argc == 2:
        return plane.reply_bulk(plane.argv[1], plane.sizes[1])
    return plane.reply(b"+PONG\r\n", 7)


cdef int echo(Plane plane) except -2:
    return plane.reply_bulk(plane.argv[1], plane.sizes[1])


cdef int time(Plane plane) except -2:
    """Replies with the current time, not the cached time of the turn."""
    cdef timespec now = time_of_day()
    plane.reply(b"*2\r\n", 4)
    plane.reply_integer_bulk(now.tv_sec)
    return plane.reply_integer_bulk(now.tv_nsec // 1000)


def install(Plane plane not None):
    declare(plane, b"PING", ping).fits_units = True
    declare(plane, b"ECHO", echo).fits_units = True
    declare(plane, b"TIME", time).fits_units = True
