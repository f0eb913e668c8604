# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""What a primary sends: the same commands, for which nobody waits."""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport int64_t

from node.compiled.binding cimport bind
from node.compiled.clock cimport now_ns
from node.compiled.natives cimport find
from node.compiled.places cimport at, is_a
from node.compiled.plane cimport PARTIAL_BYTES_MAX, READ_BYTES, REQUEST, UNFINISHED, Native, Plane, takes
from node.compiled.propagation cimport propagate_input
from node.compiled.reading cimport parse
from node.compiled.request cimport PASS
from node.compiled.running cimport end_run, run_command
from node.engine.memory cimport free

cdef enum:
    BATCH = 16  # requests that run between two looks at the clock

cdef bytes _every_slot = b"\1" * 16384


def for_stream(Plane plane not None):
    """Another plane with the same commands, for `obey`."""
    cdef Plane other = Plane(
        plane._now, plane._stats, plane._changes, plane._after, plane._timing, plane._look, plane._pushes, plane._encoded, [], None,
        plane._uses,
    )
    other.obeys = True
    other.follow_tracking(plane._invalidation, plane._noticed)
    other._declared = plane._declared
    free(other._buffer)  # it receives nothing, and what it took would count as data
    other._buffer = NULL
    return other


def obey(Plane plane not None, session not None, bytes data not None, double end_s):
    """Runs the requests that `data` begins with, up to the first that is Python's, or for which there is no time. Returns
    how many bytes they take, and whether the beginning of a request is all that is left.

    They are the primary's: it has asked whether they may run, and nobody waits for replies.
    """
    cdef int64_t end_ns = <int64_t> (end_s * 1e9)
    cdef int done = 0
    cdef size_t start = 0, place = 0, end = PyBytes_GET_SIZE(data)
    cdef int found = REQUEST
    cdef Native native
    if end > PARTIAL_BYTES_MAX + READ_BYTES:
        return 0, False
    plane._input = PyBytes_AS_STRING(data)
    plane.begin_turn()
    bind(plane, session)
    plane._served = <const unsigned char*> PyBytes_AS_STRING(_every_slot)
    while start < end and is_a(plane.db, at.database):
        found = parse(plane, &place, end)
        if found != REQUEST:
            break
        plane._start = start  # always of a whole request: `end_run` may read it again
        native = find(plane) if plane.count else None
        if native is None or native.whole == NULL:
            break
        if not takes(native, plane.count):
            break
        if run_command(plane, session, native, start, place) == PASS:
            break
        plane.out_bytes = 0
        start = place
        done += 1
        if done % BATCH == 0 and now_ns() > end_ns:
            found = REQUEST
            break
    end_run(plane, session)
    propagate_input(plane)
    return start, found == UNFINISHED and end - start <= PARTIAL_BYTES_MAX
