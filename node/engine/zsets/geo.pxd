"""Arguments and replies of the geo commands: see geo.pyx."""

from node.engine.request cimport Request
from node.engine.zsets.geohash cimport Location

cdef bint read_location(Request request, int arg, Location* location) noexcept nogil
cdef bint read_unit(Request request, int arg, double* unit_m) noexcept nogil
cdef void reply_distance(Request request, double distance) noexcept nogil
cdef void reply_position(Request request, const Location* location) noexcept nogil
