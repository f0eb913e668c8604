"""See gates.pyx."""

from node.compiled.plane cimport Keys, Native, Plane
from node.engine.request cimport Request

cdef bint position_keys(Plane plane, Native native) noexcept
cdef bint list_keys(Plane plane, Native native) noexcept
cdef int find_keys(Request request, const Keys* keys, int* first) noexcept
cdef int given_keys(Plane plane) noexcept
cdef bint allows(Plane plane, command) except -1
cdef bint may(Plane plane, Native native) except -1
