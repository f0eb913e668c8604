# cython: language_level=3, boundscheck=False, wraparound=False
"""Introspection commands: INFO and the others that scrapers and tools poll constantly.

The handlers are those of `node.commands`. They only read, so like those in sessions.pyx they skip the steps
that other Python commands need.
"""

from node.compiled.accepting cimport Entrance
from node.observe.info_text cimport write_text
from node.compiled.natives cimport declare
from node.compiled.plane cimport Plane
from node.compiled.reading cimport args_of
from node.compiled.request cimport PASS
from node.compiled.sessions cimport begin_in_python, run
from node.engine.buffer cimport Buffer

from node.client.lines import LISTED_AT_ONCE

_NAMES = (
    b"CLIENT|INFO", b"CLUSTER|INFO", b"CLUSTER|LINKS", b"CLUSTER|MYID", b"CLUSTER|NODES", b"CLUSTER|SHARDS",
    b"CLUSTER|SLOTS", b"MEMORY|STATS", b"ROLE", b"SLOWLOG|LEN",
)


cdef int info(Plane plane) except -2:
    """INFO without a Python handler: Python only provides the values."""
    cdef int arg
    cdef tuple wanted
    cdef object sections
    cdef const Buffer* text
    if plane.is_subscribed:
        return PASS
    for arg in range(1, plane.argc):
        if plane.arg_is(arg, b"keysizes"):
            return PASS  # the client blocks until the keys are counted
    begin_in_python(plane, <object> plane.session)
    wanted = tuple(args_of(plane)[1:]) if plane.argc > 1 else ()
    sections = (<dict> plane.info.choices).get(wanted)
    text = write_text(plane.info.choose(wanted) if sections is None else sections)
    if plane.version == 2:
        return plane.reply_bulk(text.start, text.size)
    plane.reply_length(c"=", text.size + 4)
    plane.reply(b"txt:", 4)
    plane.reply(text.start, text.size)
    return plane.reply(b"\r\n", 2)


# A long reply may block the client (`node.client.long_replies`), which only the dispatcher can do.


cdef int client_list(Plane plane) except -2:
    return PASS if len((<Entrance> plane.entrance)._sessions) > LISTED_AT_ONCE else run(plane)


cdef int config_get(Plane plane) except -2:
    return PASS if plane.arg_is(2, b"*") else run(plane)


cdef int slowlog_get(Plane plane) except -2:
    return PASS if plane.argc > 2 and plane.sizes[2] > 1 else run(plane)  # a count of two digits, or -1


def install(Plane plane not None, info_) -> None:
    """`info_` is the node's `Info`."""
    plane.info = info_
    for name in _NAMES:
        declare(plane, name, run).is_of_session = True
    declare(plane, b"CLIENT|LIST", client_list).is_of_session = True
    declare(plane, b"CONFIG|GET", config_get).is_of_session = True
    declare(plane, b"SLOWLOG|GET", slowlog_get).is_of_session = True
    declare(plane, b"INFO", info).is_of_session = True
