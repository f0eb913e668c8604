# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The reactor's compiled part: serves ready sockets and sends pending output."""

from cpython.bytes cimport PyBytes_FromStringAndSize
from cpython.dict cimport PyDict_GetItem
from cpython.object cimport PyObject
from libc.stdint cimport int64_t
from libc.string cimport strerror

from node.base.clock cimport now_ns
from node.net.io_threads cimport ENDED, LOAD_BITS, RECEIVED, STUCK, Note
from node.compiled.places cimport READING, at, is_a, is_true
from node.compiled.plane cimport Plane
from node.compiled.sending cimport flush
from node.compiled.serving cimport receive, serve_input
from node.compiled.threaded cimport answer, take_back

cdef enum:
    LOAD_TURNS_BITS = 5  # the load is a moving average over about 2 ** 5 turns


cdef class Sockets:
    """One per node, for its reactor."""

    def __init__(self, Plane plane not None):
        self.plane = plane

    def serve(self, list events, dict sources, serve_other, double end_s):
        """Serves ready sockets, given as (descriptor, mask). Returns the events there was no time for."""
        cdef Plane plane = self.plane
        cdef int64_t end_ns = <int64_t> (min(end_s, 1e9) * 1e9)
        cdef Py_ssize_t done
        cdef object event
        cdef list late = []
        plane.begin_turn()
        for done in range(len(events)):
            event = events[done]
            if plane._io is not None and plane._io.holds((<tuple> event)[0]):
                continue  # handed to a thread after the event was read
            if serve_source(plane, sources, (<tuple> event)[0], (<tuple> event)[1], serve_other):
                late.append(event)
            if now_ns() > end_ns:
                return late + events[done + 1:]
        if plane._io is not None:
            done = len(events) + _serve_handed_in(plane, sources, end_ns, late)
            plane._load += (done << LOAD_BITS) - plane._load >> LOAD_TURNS_BITS
            plane._io.follow(plane._load)
        return late

    def serve_handed_in(self, dict sources):
        """Serves input from the I/O threads during a long-running command."""
        _serve_handed_in(self.plane, sources, 1 << 62, [])

    def flush(self, list connections):
        """Sends the pending output of these connections."""
        flush(self.plane, connections)

    def count_turn(self, double began_s):
        """Counts a finished reactor turn that started at `began_s`."""
        self.plane._stats.turn_ended(now_ns() - <int64_t> (began_s * 1e9))

    def answer(self):
        """Gives the I/O threads their receive and send orders."""
        answer(self.plane)


cdef int serve_source(Plane plane, dict sources, object fd, int mask, serve_other) except -1:
    """Serves a ready socket; 1 if some of its requests are left for the next turn."""
    cdef PyObject* found = PyDict_GetItem(sources, fd)
    cdef bint was_unsettled = plane.is_unsettled
    cdef object connection
    if found == NULL:
        return 0  # closed by an earlier event of this turn
    connection = <object> found
    try:
        if mask == READING and is_a(connection, at.connection) and not is_true(connection, at.connection_careful):
            return receive(plane, connection)
        plane.is_unsettled = True
        if mask != READING:
            serve_other(fd, connection, mask)
        elif connection.readable() is True:
            plane.is_unsettled = was_unsettled  # no other work is pending
    except Exception as failed:
        plane.is_unsettled = True
        plane._after.containment.source_failed(failed, connection)
    return 0


cdef int _serve_handed_in(Plane plane, dict sources, int64_t end_ns, list late) except -1:
    """Returns how many connections were ready; `late` gets events with requests left over."""
    cdef Note* note
    cdef bint is_within = plane._busy
    cdef int fd, ready = 0
    while True:
        note = plane._io.next_note(is_within)
        if note == NULL:
            break
        ready += 1
        fd = note.fd
        connection = sources[fd]
        try:
            if note.kind == RECEIVED:
                if is_within or is_true(connection, at.connection_careful):
                    connection.received(PyBytes_FromStringAndSize(<char*> (note + 1), note.size))
                elif serve_input(plane, connection, <char*> (note + 1), note.size):
                    take_back(plane, connection, fd)
                    late.append((fd, READING))
                plane._from_threads.append(connection)
            elif note.kind == STUCK:
                take_back(plane, connection, fd)
            elif note.kind == ENDED:
                connection.hung_up()
            else:
                connection.fail(strerror(-note.kind).decode())
        except Exception as failed:
            plane._after.containment.source_failed(failed, connection)
        if now_ns() > end_ns:
            break
    return ready
