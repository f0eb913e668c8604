"""Positions on the globe as numbers: see geohash.pyx."""

from libc.stdint cimport uint64_t

cdef enum:
    TEXT_BYTES = 11  # of a standard geohash string
    RANGES_MAX = 9


cdef struct Location:
    double longitude, latitude  # degrees east and north


cdef struct Shape:  # the search area
    Location centre
    double width, height  # of a box, in its unit; `height` is negative for a circle, whose radius is `width`
    double unit_m
    const Location* corners  # of a polygon, from which its centre and bounds are computed; otherwise NULL
    int corner_count


cdef struct Cells:  # a range of scores; `high` is exclusive
    uint64_t low, high


cdef bint is_location(const Location* location) noexcept nogil
cdef uint64_t cell_of(const Location* location) noexcept nogil
cdef Location location_of(double score) noexcept nogil
cdef void write_geohash(const Location* location, char* to) noexcept nogil
cdef double distance_m(const Location* a, const Location* b) noexcept nogil
cdef void find_centre(Shape* shape) noexcept nogil
cdef bint is_within(const Shape* shape, const Location* location, double* distance) noexcept nogil
cdef int find_cells(const Shape* shape, Cells* cells) noexcept nogil
