# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Geo commands: sorted sets whose scores encode positions (geohash.pyx). Searches are in geo_search.pyx.

GEOADD computes the scores and then runs as a ZADD, which is also how it is propagated.
"""

from libc.math cimport llrint
from libc.stdint cimport int64_t
from libc.stdio cimport snprintf

from node.engine.command cimport engine_handler
from node.engine.core.memory cimport allocate, free
from node.engine.core.numbers cimport write_integer
from node.engine.request cimport FAILED, Key, Request
from node.engine.zsets.commands cimport CH, NX, XX, set_scores
from node.engine.zsets.common cimport number, read_zset
from node.engine.zsets.geohash cimport TEXT_BYTES, Location, cell_of, distance_m, is_location, location_of, write_geohash
from node.engine.zsets.value cimport find_score

from node.registry.keyspec import key as key_at
from node.registry.spec import ACCESS, DENYOOM, READONLY, RO, RW, UPDATE, WRITE, compiled

cdef enum:
    SHOWN_BYTES = 400  # enough for all digits before the point and 17 after it


# Arguments and replies


cdef bint read_location(Request request, int arg, Location* location) noexcept nogil:
    """Parses longitude and latitude; refuses the request and returns False if they are invalid."""
    cdef char[2 * SHOWN_BYTES] why
    if not number(request, arg, &location.longitude) or not number(request, arg + 1, &location.latitude):
        return False
    if is_location(location):
        return True
    snprintf(why, 2 * SHOWN_BYTES, "ERR invalid longitude,latitude pair %f,%f", location.longitude, location.latitude)
    request.reply_error(why)
    return False


cdef bint read_unit(Request request, int arg, double* unit_m) noexcept nogil:
    """Parses a distance unit into metres; refuses the request and returns False if it is unknown."""
    if request.arg_is(arg, b"m"):
        unit_m[0] = 1
    elif request.arg_is(arg, b"km"):
        unit_m[0] = 1000
    elif request.arg_is(arg, b"ft"):
        unit_m[0] = 0.3048
    elif request.arg_is(arg, b"mi"):
        unit_m[0] = 1609.34
    else:
        request.reply_error(b"ERR unsupported unit provided. please use M, KM, FT, MI")
        return False
    return True


cdef void reply_distance(Request request, double distance) noexcept nogil:
    """Replies with a distance to four decimal places, rounding half to even."""
    cdef int64_t parts = llrint(distance * 10000)
    cdef char[SHOWN_BYTES] text
    cdef int size = write_integer(text, parts // 10000)
    parts = parts % 10000 + 10000  # the leading 1 is overwritten with the point
    write_integer(text + size, parts)
    text[size] = c"."
    request.reply_bulk(text, size + 5)


cdef void reply_position(Request request, const Location* location) noexcept nogil:
    request.reply(b"*2\r\n", 4)
    request.reply_double(location.longitude)
    request.reply_double(location.latitude)


# Commands


cdef int geoadd(Request request) noexcept nogil:
    cdef int at = 2, options = 0, count, nth
    cdef double* scores
    cdef Location location
    while at < request.argc:
        if request.arg_is(at, b"nx"):
            options |= NX
        elif request.arg_is(at, b"xx"):
            options |= XX
        elif request.arg_is(at, b"ch"):
            options |= CH
        else:
            break
        at += 1
    count = (request.argc - at) // 3
    if (request.argc - at) % 3 or not count or (options & NX and options & XX):
        return request.reply_syntax_error()
    scores = <double*> allocate(count * sizeof(double))
    for nth in range(count):
        if not read_location(request, at + 3 * nth, &location):
            break
        scores[nth] = <double> cell_of(&location)
    else:
        set_scores(request, at + 2, 3, count, scores, options)
        if request.change_count and request.is_followed:
            _rewrite(request, at, count, scores)
    free(scores)
    return 0


cdef void _rewrite(Request request, int at, int count, const double* scores) noexcept nogil:
    """Propagates GEOADD as ZADD. The options end at argument `at`; each member follows its coordinates."""
    cdef char[20] digits
    cdef int arg
    request.rewrite(at + 2 * count)
    request.rewrite_arg(b"ZADD", 4)
    for arg in range(1, at):
        request.rewrite_arg(request.argv[arg], request.sizes[arg])
    for arg in range(count):
        request.rewrite_arg(digits, write_integer(digits, <int64_t> scores[arg]))
        request.rewrite_arg(request.argv[at + 3 * arg + 2], request.sizes[at + 3 * arg + 2])


cdef bint _find_position(Request request, const Key* key, int arg, Location* location) noexcept nogil:
    """Looks up the position of the member in argument `arg`; False if the member does not exist."""
    cdef double score
    if key.record == NULL or not find_score(key.record, request.argv[arg], request.sizes[arg], &score):
        return False
    location[0] = location_of(score)
    return True


cdef int geodist(Request request) noexcept nogil:
    cdef Key key
    cdef Location a, b
    cdef double unit_m = 1
    if request.argc > 5:
        return request.reply_syntax_error()
    if request.argc == 5 and not read_unit(request, 4, &unit_m):
        return 0
    if read_zset(request, &key, 1) == FAILED:
        return 0
    if not _find_position(request, &key, 2, &a) or not _find_position(request, &key, 3, &b):
        return request.reply_null()
    reply_distance(request, distance_m(&a, &b) / unit_m)
    return 0


cdef int geohash(Request request) noexcept nogil:
    cdef Key key
    cdef Location location
    cdef char[TEXT_BYTES] text
    cdef int arg
    if read_zset(request, &key, 1) == FAILED:
        return 0
    request.reply_length(c"*", request.argc - 2)
    for arg in range(2, request.argc):
        if _find_position(request, &key, arg, &location):
            write_geohash(&location, text)
            request.reply_bulk(text, TEXT_BYTES)
        else:
            request.reply_null()
    return 0


cdef int geopos(Request request) noexcept nogil:
    cdef Key key
    cdef Location location
    cdef int arg
    if read_zset(request, &key, 1) == FAILED:
        return 0
    request.reply_length(c"*", request.argc - 2)
    for arg in range(2, request.argc):
        if _find_position(request, &key, arg, &location):
            reply_position(request, &location)
        else:
            request.reply_null_array()
    return 0


# Command declarations: see node.registry.spec


OF_GEO = {"group": "geo", "categories": ["geo"], "since": "3.2.0"}
READS = {"flags": READONLY, "keys": [key_at(1, RO | ACCESS)], **OF_GEO}

compiled(
    engine_handler(geoadd), b"GEOADD",
    "Adds members with their coordinates to a geospatial index, or updates the coordinates of existing members.",
    arity=-5, flags=WRITE | DENYOOM, keys=[key_at(1, RW | UPDATE)], complexity="O(M log N), M: members given", **OF_GEO,
)
compiled(
    engine_handler(geodist), b"GEODIST", "Returns how far apart two members of a geospatial index are.",
    arity=-4, complexity="O(1)", **READS,
)
compiled(
    engine_handler(geohash), b"GEOHASH", "Returns the positions of members of a geospatial index as geohashes of 11 characters.",
    arity=-2, complexity="O(M), M: members given", **READS,
)
compiled(
    engine_handler(geopos), b"GEOPOS", "Returns the longitudes and latitudes of members of a geospatial index.",
    arity=-2, complexity="O(M), M: members given", **READS,
)
