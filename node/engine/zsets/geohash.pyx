# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Positions on the globe as numbers: 52-bit geohashes, distances, and the score ranges that a search scans.

Longitude and latitude are each scaled to a fraction of their range with *step* bits, and the bits are
interleaved, longitude first. So nearby positions usually share a prefix, and a cell (a prefix) is one range
of numbers. A sorted set's scores are these numbers at step 26. A search picks a step whose cells are about as
large as the search area. It scans the cell of the centre, and those of its eight neighbours that can match.

The floating-point operations are the same as in Redis and in the same order. So distances and scores match to
the last bit, and members are found in the same order.

Source: the pages of GEOADD and GEOSEARCH; geohash.c, geohash_helper.c and geo.c of Redis 7.2, and of Valkey 9 for polygons.
"""

from libc.math cimport M_PI, asin, atan2, cos, fabs, sin, sqrt
from libc.stdint cimport int64_t, uint32_t, uint64_t

cdef enum:
    STEP_MAX = 26

cdef double LONGITUDE_MAX = 180.0
cdef double LATITUDE_MAX = 85.05112878  # the latitude limit of the square Mercator map (EPSG:3857)
cdef double EARTH_RADIUS_M = 6372797.560856
cdef double MERCATOR_MAX_M = 20037726.37
cdef double RADIANS = M_PI / 180.0
cdef double CELLS = 4503599627370496.0  # 2^52
cdef double SURELY = 1.000001  # a margin larger than any rounding error
cdef const char* ALPHABET = b"0123456789bcdefghjkmnpqrstuvwxyz"
cdef uint64_t EVEN_BITS = 0x5555555555555555
cdef uint64_t ODD_BITS = 0xAAAAAAAAAAAAAAAA

cdef int[8][2] NEIGHBOURS = [  # (east, north) offsets of the neighbouring cells, in scan order
    [0, 1], [0, -1], [1, 0], [-1, 0], [1, 1], [-1, 1], [1, -1], [-1, -1],
]


cdef struct Area:  # in degrees; a cell, or the bounding box of a search
    double west, south, east, north


# Locations and numbers


cdef bint is_location(const Location* location) noexcept nogil:
    """Whether a location can be encoded."""
    return fabs(location.longitude) <= LONGITUDE_MAX and fabs(location.latitude) <= LATITUDE_MAX


cdef inline uint64_t _spread(uint64_t bits) noexcept nogil:
    """Spreads 32 bits over the even bit positions of 64."""
    bits = (bits | bits << 16) & <uint64_t> 0x0000FFFF0000FFFF
    bits = (bits | bits << 8) & <uint64_t> 0x00FF00FF00FF00FF
    bits = (bits | bits << 4) & <uint64_t> 0x0F0F0F0F0F0F0F0F
    bits = (bits | bits << 2) & <uint64_t> 0x3333333333333333
    return (bits | bits << 1) & EVEN_BITS


cdef inline uint32_t _gathered(uint64_t bits) noexcept nogil:
    """Gathers the even bits of 64 into 32."""
    bits &= EVEN_BITS
    bits = (bits | bits >> 1) & <uint64_t> 0x3333333333333333
    bits = (bits | bits >> 2) & <uint64_t> 0x0F0F0F0F0F0F0F0F
    bits = (bits | bits >> 4) & <uint64_t> 0x00FF00FF00FF00FF
    bits = (bits | bits >> 8) & <uint64_t> 0x0000FFFF0000FFFF
    return <uint32_t> (bits | bits >> 16)


cdef uint64_t _encode(const Location* location, int step, double latitude_max) noexcept nogil:
    """The cell of a location: `2 * step` bits."""
    cdef double east = (location.longitude + LONGITUDE_MAX) / (LONGITUDE_MAX + LONGITUDE_MAX)
    cdef double north = (location.latitude + latitude_max) / (latitude_max + latitude_max)
    return _spread(<uint32_t> (east * (1 << step))) << 1 | _spread(<uint32_t> (north * (1 << step)))


cdef uint64_t cell_of(const Location* location) noexcept nogil:
    """The 52-bit geohash of a position, which is its score."""
    return _encode(location, STEP_MAX, LATITUDE_MAX)


cdef Area _decode(uint64_t cell, int step) noexcept nogil:
    """The area of a cell."""
    cdef uint32_t column = _gathered(cell >> 1), row = _gathered(cell)
    cdef double count = <double> (<uint64_t> 1 << step)
    cdef double width = LONGITUDE_MAX + LONGITUDE_MAX, height = LATITUDE_MAX + LATITUDE_MAX
    cdef Area area
    area.west = -LONGITUDE_MAX + column / count * width
    area.south = -LATITUDE_MAX + row / count * height
    area.east = -LONGITUDE_MAX + <uint32_t> (column + 1) / count * width
    area.north = -LATITUDE_MAX + <uint32_t> (row + 1) / count * height
    return area


cdef Location location_of(double score) noexcept nogil:
    """The centre of the cell that a score encodes. A score that is no geohash still yields some position."""
    cdef uint64_t cell
    cdef Area area
    cdef Location location
    if 0 <= score < 18446744073709551616.0:
        cell = <uint64_t> score
    elif -9223372036854775808.0 <= score < 0:
        cell = <uint64_t> <int64_t> score
    else:
        cell = <uint64_t> 1 << 63 if score < 0 else 0
    area = _decode(cell, STEP_MAX)
    location.longitude = max(min((area.west + area.east) / 2, LONGITUDE_MAX), -LONGITUDE_MAX)
    location.latitude = max(min((area.south + area.north) / 2, LATITUDE_MAX), -LATITUDE_MAX)
    return location


cdef void write_geohash(const Location* location, char* to) noexcept nogil:
    """Writes the standard geohash string, whose latitudes go up to 90 degrees."""
    cdef uint64_t cell = _encode(location, STEP_MAX, 90.0)
    cdef int at
    for at in range(TEXT_BYTES - 1):
        to[at] = ALPHABET[cell >> (47 - 5 * at) & 31]
    to[TEXT_BYTES - 1] = ALPHABET[0]


# Distances


cdef inline double _latitude_distance_m(double a, double b) noexcept nogil:
    """The distance between two latitudes along a meridian."""
    return EARTH_RADIUS_M * fabs(b * RADIANS - a * RADIANS)


cdef double distance_m(const Location* a, const Location* b) noexcept nogil:
    """The great-circle distance, by the haversine formula."""
    cdef double v = sin((b.longitude * RADIANS - a.longitude * RADIANS) / 2), u, first, second, square
    if v == 0.0:
        return _latitude_distance_m(a.latitude, b.latitude)
    first, second = a.latitude * RADIANS, b.latitude * RADIANS
    u = sin((second - first) / 2)
    square = u * u + cos(first) * cos(second) * v * v
    return 2.0 * EARTH_RADIUS_M * asin(sqrt(min(square, 1.0)))


cdef void find_centre(Shape* shape) noexcept nogil:
    """Sets a polygon's centre to the mean of its corners on the globe."""
    cdef double x = 0, y = 0, z = 0, latitude, longitude
    cdef int nth
    for nth in range(shape.corner_count):
        longitude, latitude = shape.corners[nth].longitude * RADIANS, shape.corners[nth].latitude * RADIANS
        x += EARTH_RADIUS_M * cos(latitude) * cos(longitude)
        y += EARTH_RADIUS_M * cos(latitude) * sin(longitude)
        z += EARTH_RADIUS_M * sin(latitude)
    x /= shape.corner_count
    y /= shape.corner_count
    z /= shape.corner_count
    shape.centre.longitude, shape.centre.latitude = atan2(y, x) / RADIANS, atan2(z, sqrt(x * x + y * y)) / RADIANS


cdef bint _is_in_polygon(const Shape* shape, const Location* location) noexcept nogil:
    """Whether a ray going east from the position crosses an odd number of sides. Treats degrees as planar."""
    cdef const Location* a
    cdef const Location* b = &shape.corners[shape.corner_count - 1]
    cdef bint is_in = False
    cdef int nth
    for nth in range(shape.corner_count):
        a = &shape.corners[nth]
        if (a.latitude > location.latitude) != (b.latitude > location.latitude) and location.longitude < (
            (b.longitude - a.longitude) * (location.latitude - a.latitude) / (b.latitude - a.latitude) + a.longitude
        ):
            is_in = not is_in
        b = a
    return is_in


cdef bint is_within(const Shape* shape, const Location* location, double* distance) noexcept nogil:
    """Whether a position is in the shape; if so, sets its `distance` from the centre.

    The width of a box is measured along the position's latitude.
    """
    cdef Location beside
    if shape.corners != NULL:
        if not _is_in_polygon(shape, location):
            return False
        distance[0] = distance_m(&shape.centre, location)
        return True
    if shape.height < 0:
        if _latitude_distance_m(shape.centre.latitude, location.latitude) > shape.width * shape.unit_m * SURELY:
            return False  # a shortcut that rejects most positions
        distance[0] = distance_m(&shape.centre, location)
        return distance[0] <= shape.width * shape.unit_m
    if _latitude_distance_m(location.latitude, shape.centre.latitude) > shape.height * shape.unit_m / 2:
        return False
    beside.longitude, beside.latitude = shape.centre.longitude, location.latitude
    if distance_m(location, &beside) > shape.width * shape.unit_m / 2:
        return False
    distance[0] = distance_m(&shape.centre, location)
    return True


# Searches


cdef int find_cells(const Shape* shape, Cells* cells) noexcept nogil:
    """Fills `cells` with the score ranges to scan, in order; returns how many (at most RANGES_MAX)."""
    cdef Area bounds = _bounds(shape), area
    cdef int step = _step(shape), count = 1, nth, shift
    cdef uint64_t cell, neighbour, last
    if step > 1 and not _reaches(&shape.centre, step, &bounds):
        step -= 1
    cell = _encode(&shape.centre, step, LATITUDE_MAX)
    area = _decode(cell, step)
    shift = 2 * (STEP_MAX - step)
    last = cell
    cells[0].low, cells[0].high = cell << shift, cell + 1 << shift
    for nth in range(8):
        if step >= 2 and _is_useless(&area, &bounds, NEIGHBOURS[nth][0], NEIGHBOURS[nth][1]):
            continue
        neighbour = _moved(cell, NEIGHBOURS[nth][0], NEIGHBOURS[nth][1], step)
        # With few cells, the map wraps around and a neighbour repeats. The first is never skipped, though.
        if count == 1 or neighbour != last:
            cells[count].low, cells[count].high = neighbour << shift, neighbour + 1 << shift
            count += 1
            last = neighbour
    return count


cdef void _half_sides_m(const Shape* shape, double* width, double* height) noexcept nogil:
    """The half width and half height of a shape."""
    if shape.height < 0:
        width[0] = height[0] = shape.width * shape.unit_m
    else:
        width[0], height[0] = shape.unit_m * (shape.width / 2), shape.unit_m * (shape.height / 2)


cdef Area _bounds_of_corners(const Shape* shape) noexcept nogil:
    cdef const Location* corner
    cdef Area bounds
    cdef int nth
    bounds.west, bounds.south, bounds.east, bounds.north = LONGITUDE_MAX, LATITUDE_MAX, -LONGITUDE_MAX, -LATITUDE_MAX
    for nth in range(shape.corner_count):
        corner = &shape.corners[nth]
        bounds.west, bounds.east = min(bounds.west, corner.longitude), max(bounds.east, corner.longitude)
        bounds.south, bounds.north = min(bounds.south, corner.latitude), max(bounds.north, corner.latitude)
    return bounds


cdef double _polygon_reach_m(const Shape* shape) noexcept nogil:
    """The distance from the centre to the farthest corner of the bounding box."""
    cdef Area bounds = _bounds_of_corners(shape)
    cdef Location corner
    cdef double reach_m = 0
    cdef int nth
    for nth in range(4):
        corner.longitude = bounds.east if nth & 1 else bounds.west
        corner.latitude = bounds.north if nth & 2 else bounds.south
        reach_m = max(reach_m, distance_m(&shape.centre, &corner))
    return reach_m


cdef Area _bounds(const Shape* shape) noexcept nogil:
    """The bounding box of a shape. Its width is computed at the edge that is nearer to the pole."""
    cdef double half_width, half_height, height, edge, width
    cdef Area bounds
    if shape.corners != NULL:
        return _bounds_of_corners(shape)
    _half_sides_m(shape, &half_width, &half_height)
    height = half_height / EARTH_RADIUS_M / RADIANS
    edge = shape.centre.latitude - height if shape.centre.latitude < 0 else shape.centre.latitude + height
    width = half_width / EARTH_RADIUS_M / cos(edge * RADIANS) / RADIANS
    bounds.west, bounds.east = shape.centre.longitude - width, shape.centre.longitude + width
    bounds.south, bounds.north = shape.centre.latitude - height, shape.centre.latitude + height
    return bounds


cdef int _step(const Shape* shape) noexcept nogil:
    """The step at which a cell is about as large as the search area; lower near the poles."""
    cdef double width = shape.width / 2, height = shape.height / 2
    cdef double reach_m = (
        shape.width * shape.unit_m if shape.height < 0 else sqrt(width * width + height * height) * shape.unit_m
    )
    cdef int step = -1
    if shape.corners != NULL:
        reach_m = _polygon_reach_m(shape)
    if reach_m == 0:
        return STEP_MAX
    while reach_m < MERCATOR_MAX_M:
        reach_m *= 2
        step += 1
    step -= (fabs(shape.centre.latitude) > 66) + (fabs(shape.centre.latitude) > 80)
    return max(1, min(step, STEP_MAX))


cdef bint _reaches(const Location* centre, int step, const Area* bounds) noexcept nogil:
    """Whether the centre's cell and its neighbours cover the bounding box."""
    cdef uint64_t cell = _encode(centre, step, LATITUDE_MAX)
    return not (
        _decode(_moved(cell, 0, 1, step), step).north < bounds.north
        or _decode(_moved(cell, 0, -1, step), step).south > bounds.south
        or _decode(_moved(cell, 1, 0, step), step).east < bounds.east
        or _decode(_moved(cell, -1, 0, step), step).west > bounds.west
    )


cdef bint _is_useless(const Area* area, const Area* bounds, int east, int north) noexcept nogil:
    """Whether a neighbour can be skipped: in its direction, the search area ends inside the centre's cell."""
    return (
        (north < 0 and area.south < bounds.south)
        or (north > 0 and area.north > bounds.north)
        or (east < 0 and area.west < bounds.west)
        or (east > 0 and area.east > bounds.east)
    )


cdef uint64_t _moved(uint64_t cell, int east, int north, int step) noexcept nogil:
    """The cell at an offset of -1 to 1 cells east and north. Wraps around at the edges of the map."""
    cdef uint64_t whole = (<uint64_t> 1 << 2 * step) - 1
    cdef uint64_t column = cell & ODD_BITS, row = cell & EVEN_BITS
    if east:
        column = _counted(column, east, EVEN_BITS & whole) & ODD_BITS & whole
    if north:
        row = _counted(row, north, ODD_BITS & whole) & EVEN_BITS & whole
    return column | row


cdef inline uint64_t _counted(uint64_t spread, int by, uint64_t between) noexcept nogil:
    """Adds `by` (1 or -1) to an interleaved number. The mask `between` fills the gaps, so carries cross."""
    return spread + between + 1 if by > 0 else (spread | between) - (between + 1)
