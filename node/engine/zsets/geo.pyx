# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Geo commands: sorted sets whose scores encode positions (geohash.pyx). Searches are in geo_search.pyx.

GEOADD computes the scores and then runs as a ZADD, which is also how it is propagated.
"""

from libc.math cimport llrint
from libc.stdint cimport int64_t
from libc.stdio cimport snprintf

from node.engine.command cimport whole
from node.engine.memory cimport allocate, free
from node.engine.numbers cimport write_integer
from node.engine.request cimport REFUSED, Key, Request
from node.engine.zsets.commands cimport CH, NX, XX, set_scores
from node.engine.zsets.common cimport number, read_zset
from node.engine.zsets.geohash cimport TEXT_BYTES, Place, cell_of, distance_m, is_place, place_of, write_geohash
from node.engine.zsets.value cimport find_score

from node.registry.keyspec import key as key_at
from node.registry.spec import ACCESS, DENYOOM, READONLY, RO, RW, UPDATE, WRITE, compiled

cdef enum:
    SHOWN_BYTES = 400  # enough for all digits before the point and 17 after it


# Arguments and replies


cdef bint read_place(Request request, int word, Place* place) noexcept nogil:
    """Parses longitude and latitude; refuses the request and returns False if they are invalid."""
    cdef char[2 * SHOWN_BYTES] why
    if not number(request, word, &place.longitude) or not number(request, word + 1, &place.latitude):
        return False
    if is_place(place):
        return True
    snprintf(why, 2 * SHOWN_BYTES, "ERR invalid longitude,latitude pair %f,%f", place.longitude, place.latitude)
    request.refuse(why)
    return False


cdef bint read_unit(Request request, int word, double* unit_m) noexcept nogil:
    """Parses a distance unit into metres; refuses the request and returns False if it is unknown."""
    if request.is_word(word, b"m"):
        unit_m[0] = 1
    elif request.is_word(word, b"km"):
        unit_m[0] = 1000
    elif request.is_word(word, b"ft"):
        unit_m[0] = 0.3048
    elif request.is_word(word, b"mi"):
        unit_m[0] = 1609.34
    else:
        request.refuse(b"ERR unsupported unit provided. please use M, KM, FT, MI")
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


cdef void reply_place(Request request, const Place* place) noexcept nogil:
    request.reply(b"*2\r\n", 4)
    request.reply_double(place.longitude)
    request.reply_double(place.latitude)


# Commands


cdef int geoadd(Request request) noexcept nogil:
    cdef int at = 2, options = 0, count, nth
    cdef double* scores
    cdef Place place
    while at < request.count:
        if request.is_word(at, b"nx"):
            options |= NX
        elif request.is_word(at, b"xx"):
            options |= XX
        elif request.is_word(at, b"ch"):
            options |= CH
        else:
            break
        at += 1
    count = (request.count - at) // 3
    if (request.count - at) % 3 or not count or (options & NX and options & XX):
        return request.refuse_syntax()
    scores = <double*> allocate(count * sizeof(double))
    for nth in range(count):
        if not read_place(request, at + 3 * nth, &place):
            break
        scores[nth] = <double> cell_of(&place)
    else:
        set_scores(request, at + 2, 3, count, scores, options)
        if request.change_count and request.is_followed:
            _retell(request, at, count, scores)
    free(scores)
    return 0


cdef void _retell(Request request, int at, int count, const double* scores) noexcept nogil:
    """Propagates GEOADD as ZADD. The options end at argument `at`; each member follows its coordinates."""
    cdef char[20] digits
    cdef int word
    request.retell(at + 2 * count)
    request.retell_word(b"ZADD", 4)
    for word in range(1, at):
        request.retell_word(request.words[word], request.sizes[word])
    for word in range(count):
        request.retell_word(digits, write_integer(digits, <int64_t> scores[word]))
        request.retell_word(request.words[at + 3 * word + 2], request.sizes[at + 3 * word + 2])


cdef bint _find_place(Request request, const Key* key, int word, Place* place) noexcept nogil:
    """Looks up the position of the member in argument `word`; False if the member does not exist."""
    cdef double score
    if key.record == NULL or not find_score(key.record, request.words[word], request.sizes[word], &score):
        return False
    place[0] = place_of(score)
    return True


cdef int geodist(Request request) noexcept nogil:
    cdef Key key
    cdef Place a, b
    cdef double unit_m = 1
    if request.count > 5:
        return request.refuse_syntax()
    if request.count == 5 and not read_unit(request, 4, &unit_m):
        return 0
    if read_zset(request, &key, 1) == REFUSED:
        return 0
    if not _find_place(request, &key, 2, &a) or not _find_place(request, &key, 3, &b):
        return request.reply_null()
    reply_distance(request, distance_m(&a, &b) / unit_m)
    return 0


cdef int geohash(Request request) noexcept nogil:
    cdef Key key
    cdef Place place
    cdef char[TEXT_BYTES] text
    cdef int word
    if read_zset(request, &key, 1) == REFUSED:
        return 0
    request.reply_length(c"*", request.count - 2)
    for word in range(2, request.count):
        if _find_place(request, &key, word, &place):
            write_geohash(&place, text)
            request.reply_bulk(text, TEXT_BYTES)
        else:
            request.reply_null()
    return 0


cdef int geopos(Request request) noexcept nogil:
    cdef Key key
    cdef Place place
    cdef int word
    if read_zset(request, &key, 1) == REFUSED:
        return 0
    request.reply_length(c"*", request.count - 2)
    for word in range(2, request.count):
        if _find_place(request, &key, word, &place):
            reply_place(request, &place)
        else:
            request.reply_null_array()
    return 0


# Command declarations: see node.registry.spec


OF_GEO = {"group": "geo", "categories": ["geo"], "since": "3.2.0"}
READS = {"flags": READONLY, "keys": [key_at(1, RO | ACCESS)], **OF_GEO}

compiled(
    whole(geoadd), b"GEOADD",
    "Adds members with their coordinates to a geospatial index, or updates the coordinates of existing members.",
    arity=-5, flags=WRITE | DENYOOM, keys=[key_at(1, RW | UPDATE)], complexity="O(M log N), M: members given", **OF_GEO,
)
compiled(
    whole(geodist), b"GEODIST", "Returns how far apart two members of a geospatial index are.",
    arity=-4, complexity="O(1)", **READS,
)
compiled(
    whole(geohash), b"GEOHASH", "Returns the positions of members of a geospatial index as geohashes of 11 characters.",
    arity=-2, complexity="O(M), M: members given", **READS,
)
compiled(
    whole(geopos), b"GEOPOS", "Returns the longitudes and latitudes of members of a geospatial index.",
    arity=-2, complexity="O(M), M: members given", **READS,
)
