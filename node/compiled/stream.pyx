# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Runs the replication stream from a primary: the same commands, but without replies."""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport int64_t

from node.compiled.binding cimport bind
from node.base.clock cimport now_ns
from node.compiled.natives cimport find
from node.compiled.places cimport at, is_a
from node.compiled.plane cimport PARTIAL_BYTES_MAX, READ_BYTES, REQUEST, UNFINISHED, Native, Plane, takes
from node.compiled.propagation cimport propagate_input
from node.compiled.reading cimport parse
from node.compiled.request cimport PASS
from node.compiled.running cimport end_run, run_command
from node.engine.memory cimport free

cdef enum:
    BATCH = 16  # requests between two clock reads

cdef bytes _every_slot = b"\1" * 16384


def for_stream(Plane plane not None):
    """Another plane with the same commands, for `obey`."""
    cdef Plane other = Plane(
        plane._now, plane._stats, plane._changes, plane._after, plane._timing, plane._look, plane._pushes, plane._encoded, [], None,
        plane._uses,
    )
    other.from_primary = True
    other.follow_tracking(plane._invalidation, plane._noticed)
    other._declared = plane._declared
    free(other._buffer)  # this plane reads no socket, and the buffer would count as used memory
    other._buffer = NULL
    return other


def obey(Plane plane not None, session not None, bytes data not None, double end_s):
    """Runs requests from the start of `data`, until one needs Python or time runs out.

    Returns the bytes consumed, and whether only an incomplete request remains. The primary has already
    checked that the requests may run, and expects no replies.
    """
    cdef int64_t end_ns = <int64_t> (end_s * 1e9)
    cdef int done = 0
    cdef size_t start = 0, position = 0, end = PyBytes_GET_SIZE(data)
    cdef int found = REQUEST
    cdef Native native
    if end > PARTIAL_BYTES_MAX + READ_BYTES:
        return 0, False
    plane._input = PyBytes_AS_STRING(data)
    plane.begin_turn()
    bind(plane, session)
    plane._served = <const unsigned char*> PyBytes_AS_STRING(_every_slot)
    while start < end and is_a(plane.db, at.database):
        found = parse(plane, &position, end)
        if found != REQUEST:
            break
        plane._start = start  # always points at a complete request: `end_run` may parse it again
        native = find(plane) if plane.argc else None
        if native is None or native.whole == NULL:
            break
        if not takes(native, plane.argc):
            break
        if run_command(plane, session, native, start, position) == PASS:
            break
        plane.out_bytes = 0
        start = position
        done += 1
        if done % BATCH == 0 and now_ns() > end_ns:
            found = REQUEST
            break
    end_run(plane, session)
    propagate_input(plane)
    return start, found == UNFINISHED and end - start <= PARTIAL_BYTES_MAX
