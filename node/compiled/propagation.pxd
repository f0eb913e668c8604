"""See propagation.pyx."""

from node.compiled.plane cimport Native, Plane
from node.engine.request cimport Request

cdef int apply(Plane plane, object session, Native native, size_t start, size_t end, int changes) except -2
cdef bytes in_one(Request request)
cdef int propagate_input(Plane plane) except -1
cdef int propagate_unit(Plane plane) except -1
cdef int hand_unit_over(Plane plane) except -1
cdef bint needs_python(Plane plane) noexcept
cdef int serve_waiting(Plane plane) except -1
cdef int feed_sinks(Plane plane, int db_index, bytes commands) except -1
