"""Arguments and replies of the geo commands: see geo.pyx."""

from node.engine.request cimport Request
from node.engine.zsets.geohash cimport Place

cdef bint read_place(Request request, int word, Place* place) noexcept nogil
cdef bint read_unit(Request request, int word, double* unit_m) noexcept nogil
cdef void reply_distance(Request request, double distance) noexcept nogil
cdef void reply_place(Request request, const Place* place) noexcept nogil
