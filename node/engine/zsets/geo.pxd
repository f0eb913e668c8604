"""Arguments and replies of the geo commands: see geo.pyx."""

from node.engine.request cimport Request
from node.engine.zsets.geohash cimport Place

cdef bint read_position(Request request, int arg, Place* position) noexcept nogil
cdef bint read_unit(Request request, int arg, double* unit_m) noexcept nogil
cdef void reply_distance(Request request, double distance) noexcept nogil
cdef void reply_position(Request request, const Place* position) noexcept nogil
