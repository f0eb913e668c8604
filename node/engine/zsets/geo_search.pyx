# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Searches in geospatial indexes: GEOSEARCH, GEOSEARCHSTORE, and the four variants of the older GEORADIUS.

All are the same search with different syntax. Members are returned cell by cell in Redis's order
(`find_cells`) unless they are sorted by distance; ties keep that order. Matches beyond COUNT are discarded
along the way, because a search of the whole world may find millions.
"""

from libc.stdint cimport UINT32_MAX, INT32_MAX, INT64_MIN, int64_t
from libc.stdio cimport snprintf
from libc.stdlib cimport qsort

from node.engine.command cimport engine_handler
from node.engine.core.doubles cimport parse_double
from node.engine.core.memory cimport allocate, free, resized
from node.engine.core.numbers cimport parse_integer
from node.engine.core.records cimport DOUBLE, new_record
from node.engine.request cimport FAILED, Key, Request
from node.engine.core.table cimport hash_of, insert
from node.engine.zsets.common cimport read_zset, store_zset
from node.engine.zsets.effects cimport propagate_stored
from node.engine.zsets.geo cimport read_location, read_unit, reply_distance, reply_position
from node.engine.zsets.geohash cimport RANGES_MAX, Cells, Location, Shape, find_cells, find_centre, is_within, location_of
from node.engine.zsets.value cimport (
    Cursor, Member, ScoreRange, Span, BigZset, find_score, new_zset, next_member, open_cursor, order_all, score_span,
)

from node.registry.keyspec import KeySpec, Keyword, Range, key as key_at
from node.registry.spec import ACCESS, DENYOOM, OW, READONLY, RO, UPDATE, WRITE, compiled


cdef enum:
    FIRST_CAPACITY = 64
    WHY_BYTES = 128

    UNSORTED = 0
    ASCENDING = 1
    DESCENDING = 2

    CORNERS_MIN = 3

    BY_ARGS = 1  # flags for kinds of commands; this one: centre and shape are given as options
    MAY_STORE = 2  # STORE and STOREDIST name a target
    STORES = 4  # the first key is the target


cdef struct Found:  # a member within the shape
    double distance_m
    Member member
    size_t location  # sequence number in the order found


cdef struct Search:
    const char* record  # the index; NULL for a missing key
    Shape shape
    int target  # index of the destination key argument; 0: reply with the results
    int64_t count  # 0: all
    int order
    bint any, stores_distance, with_distance, with_hash, with_position
    bint has_member, has_position, has_radius, has_box
    # Results
    Found* found
    size_t size, capacity


# Arguments


cdef bint _refused(Request request, const char* why) noexcept nogil:
    request.reply_error(why)
    return False


cdef bint _read_length(Request request, int arg, double* length, const char* odd, const char* negative) noexcept nogil:
    if not parse_double(request.argv[arg], request.sizes[arg], length):
        return _refused(request, odd)
    return length[0] >= 0 or _refused(request, negative)


cdef bint _read_radius(Request request, int arg, Search* search) noexcept nogil:
    search.shape.height = -1
    return _read_length(
        request, arg, &search.shape.width, b"ERR need numeric radius", b"ERR radius cannot be negative"
    ) and read_unit(request, arg + 1, &search.shape.unit_m)


cdef bint _read_box(Request request, int arg, Search* search) noexcept nogil:
    cdef double width, height
    if not parse_double(request.argv[arg], request.sizes[arg], &width):
        return _refused(request, b"ERR need numeric width")
    if not parse_double(request.argv[arg + 1], request.sizes[arg + 1], &height):
        return _refused(request, b"ERR need numeric height")
    if width < 0 or height < 0:
        return _refused(request, b"ERR height or width cannot be negative")
    search.shape.width, search.shape.height = width, height
    return read_unit(request, arg + 2, &search.shape.unit_m)


cdef int _read_polygon(Request request, int arg, Search* search) noexcept nogil:
    """Parses BYPOLYGON's count and corners; returns the arguments consumed, or -1 if refused."""
    cdef int64_t count
    cdef Location* corners
    cdef int nth
    if not parse_integer(request.argv[arg], request.sizes[arg], &count) or not -INT32_MAX <= count <= INT32_MAX:
        request.reply_error(b"ERR invalid number of vertices")
        return -1
    if count < CORNERS_MIN or count > (request.argc - arg - 1) // 2:
        request.reply_error(b"ERR GEOSEARCH BYPOLYGON must have at least 3 vertices")
        return -1
    free(<void*> search.shape.corners)
    corners = <Location*> allocate(count * sizeof(Location))
    search.shape.corners, search.shape.corner_count, search.shape.unit_m = corners, <int> count, 1
    for nth in range(<int> count):
        if not read_location(request, arg + 1 + 2 * nth, &corners[nth]):
            return -1
    find_centre(&search.shape)
    return 1 + 2 * <int> count


cdef bint _read_member(Request request, int arg, Search* search) noexcept nogil:
    """Sets the centre to the position of the member in argument `arg`."""
    cdef double score
    if search.record == NULL:
        return True
    if not find_score(search.record, request.argv[arg], request.sizes[arg], &score):
        return _refused(request, b"ERR could not decode requested zset member")
    search.shape.centre = location_of(score)
    return True


cdef bint _read_flag(Request request, int arg, Search* search, int kind) noexcept nogil:
    """Parses an option without arguments; False if the argument is not one."""
    if request.arg_is(arg, b"withdist"):
        search.with_distance = True
    elif request.arg_is(arg, b"withhash"):
        search.with_hash = True
    elif request.arg_is(arg, b"withcoord"):
        search.with_position = True
    elif request.arg_is(arg, b"any"):
        search.any = True
    elif request.arg_is(arg, b"asc"):
        search.order = ASCENDING
    elif request.arg_is(arg, b"desc"):
        search.order = DESCENDING
    elif kind & STORES and request.arg_is(arg, b"storedist"):
        search.stores_distance = True
    else:
        return False
    return True


cdef int _read_option(Request request, int arg, Search* search, int kind) noexcept nogil:
    """Parses an option with arguments; returns how many it has, or -1 if the request is refused."""
    cdef int given = request.argc - arg - 1, taken = 0
    cdef bint is_right = True
    if given >= 1 and request.arg_is(arg, b"count"):
        taken = 1
        is_right = request.integer(arg + 1, &search.count)
        if is_right and search.count <= 0:
            is_right = _refused(request, b"ERR COUNT must be > 0")
    elif kind & MAY_STORE and given >= 1 and (request.arg_is(arg, b"store") or request.arg_is(arg, b"storedist")):
        taken = 1
        search.target, search.stores_distance = arg + 1, request.sizes[arg] == 9
    elif not kind & BY_ARGS:
        is_right = False
    elif given >= 1 and request.arg_is(arg, b"bypolygon") and not (
        search.has_member or search.has_position or search.has_radius or search.has_box
    ):
        taken = _read_polygon(request, arg + 1, search)
        is_right = taken > 0
    elif search.shape.corners != NULL:  # a polygon already defines the centre
        is_right = False
    elif given >= 1 and not search.has_position and request.arg_is(arg, b"frommember"):
        taken, search.has_member = 1, True
        is_right = _read_member(request, arg + 1, search)
    elif given >= 2 and not search.has_member and request.arg_is(arg, b"fromlonlat"):
        taken, search.has_position = 2, True
        is_right = read_location(request, arg + 1, &search.shape.centre)
    elif given >= 2 and not search.has_box and request.arg_is(arg, b"byradius"):
        taken, search.has_radius = 2, True
        is_right = _read_radius(request, arg + 1, search)
    elif given >= 3 and not search.has_radius and request.arg_is(arg, b"bybox"):
        taken, search.has_box = 3, True
        is_right = _read_box(request, arg + 1, search)
    else:
        is_right = False
    if not is_right:
        request.reply_syntax_error()  # no effect if the request is already refused
        return -1
    return taken


cdef bint _read_search(Request request, int options, int kind, Search* search) noexcept nogil:
    """Parses the arguments after the key; the options start at index `options`. False if refused."""
    cdef char[WHY_BYTES] why
    cdef int arg = options, taken
    if not kind & BY_ARGS:
        if options == 6:
            if not read_location(request, 2, &search.shape.centre) or not _read_radius(request, 4, search):
                return False
        elif search.record != NULL and not (_read_member(request, 2, search) and _read_radius(request, 3, search)):
            return False
    while arg < request.argc:
        if not _read_flag(request, arg, search, kind):
            taken = _read_option(request, arg, search, kind)
            if taken < 0:
                return False
            arg += taken
        arg += 1
    if search.target and (search.with_distance or search.with_hash or search.with_position):
        return _refused(
            request, b"ERR GEOSEARCHSTORE is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
            if kind & STORES
            else b"ERR STORE option in GEORADIUS is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
        )
    if kind & BY_ARGS and search.shape.corners == NULL and not (search.has_member or search.has_position):
        snprintf(
            why, WHY_BYTES, "ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for %.*s",
            <int> request.sizes[0], request.argv[0]
        )
        return _refused(request, why)
    if kind & BY_ARGS and search.shape.corners == NULL and not (search.has_radius or search.has_box):
        snprintf(
            why, WHY_BYTES, "ERR exactly one of BYRADIUS and BYBOX can be specified for %.*s",
            <int> request.sizes[0], request.argv[0]
        )
        return _refused(request, why)
    return not search.any or search.count != 0 or _refused(request, b"ERR the ANY argument requires COUNT argument")


# Finding


cdef int _compare(const void* one, const void* other) noexcept nogil:
    cdef const Found* first = <const Found*> one
    cdef const Found* second = <const Found*> other
    if first.distance_m != second.distance_m:
        return -1 if first.distance_m < second.distance_m else 1
    return -1 if first.location < second.location else 1


cdef int _compare_descending(const void* one, const void* other) noexcept nogil:
    cdef const Found* first = <const Found*> one
    cdef const Found* second = <const Found*> other
    if first.distance_m != second.distance_m:
        return -1 if first.distance_m > second.distance_m else 1
    return -1 if first.location < second.location else 1


cdef void _sort(Search* search) noexcept nogil:
    """Sorts the results and drops those beyond COUNT."""
    if search.order and search.size:
        qsort(search.found, search.size, sizeof(Found), _compare if search.order == ASCENDING else _compare_descending)
        if search.count and search.size > <size_t> search.count:
            search.size = search.count


cdef bint _find(Request request, Search* search) noexcept nogil:
    """Finds the members within the shape, sorted and limited as requested; False if refused. COUNT alone means the nearest."""
    cdef Cells[RANGES_MAX] cells
    cdef Cursor cursor
    cdef ScoreRange scores
    cdef Span span
    cdef Member member
    cdef Location location
    cdef Found* found
    cdef size_t looked_at = 0, most
    cdef int nth
    if search.count and not search.any and not search.order:
        search.order = ASCENDING
    # Once there are more than `most` results, those beyond COUNT are dropped.
    most = 4 * <size_t> search.count + FIRST_CAPACITY if 0 < search.count <= UINT32_MAX else <size_t> -1
    scores.low_open, scores.high_open = False, True
    for nth in range(find_cells(&search.shape, cells)):
        scores.low, scores.high = <double> cells[nth].low, <double> cells[nth].high
        span = score_span(search.record, &scores)
        open_cursor(&cursor, search.record, span.start, span.stop)
        while next_member(&cursor, &member):
            if search.size == search.capacity:
                search.capacity = search.capacity * 2 + FIRST_CAPACITY
                if not request.has_memory(search.capacity * sizeof(Found)):
                    return False
                search.found = <Found*> resized(search.found, search.capacity * sizeof(Found))
            found = &search.found[search.size]
            location = location_of(member.score)
            if not is_within(&search.shape, &location, &found.distance_m):
                continue
            found.member, found.location = member, looked_at
            looked_at += 1
            search.size += 1
            if search.any and search.size == <size_t> search.count:
                _sort(search)
                return True
            if search.size > most:
                _sort(search)
    _sort(search)
    return True


# Replies


cdef void _reply_found(Request request, const Search* search) noexcept nogil:
    cdef int parts = 1 + search.with_distance + search.with_hash + search.with_position
    cdef const Found* found
    cdef double score
    cdef Location location
    cdef size_t nth
    request.reply_length(c"*", search.size)
    for nth in range(search.size):
        found = &search.found[nth]
        score = found.member.score
        if parts > 1:
            request.reply_length(c"*", parts)
        request.reply_bulk(found.member.text, found.member.size)
        if search.with_distance:
            reply_distance(request, found.distance_m / search.shape.unit_m)
        if search.with_hash:
            request.reply_integer(<int64_t> score if -9223372036854775808.0 <= score < 9223372036854775808.0 else INT64_MIN)
        if search.with_position:
            location = location_of(score)
            reply_position(request, &location)


cdef void _store(Request request, const Search* search, const char* event) noexcept nogil:
    cdef BigZset* stored = new_zset()
    cdef const Found* found
    cdef double score
    cdef size_t nth
    for nth in range(search.size):
        found = &search.found[nth]
        score = found.distance_m / search.shape.unit_m if search.stores_distance else found.member.score
        insert(
            &stored.table,
            new_record(found.member.text, found.member.size, DOUBLE, <const char*> &score, 8, 0, NULL),
            hash_of(found.member.text, found.member.size)
        )
    order_all(stored)
    store_zset(request, search.target, stored, event)
    if search.shape.corners != NULL:  # Redis has no BYPOLYGON
        propagate_stored(request, search.target)


cdef int _run(Request request, int source, int options, int kind) noexcept nogil:
    """Runs a search on the index whose key is in argument `source`."""
    cdef Search search
    cdef Key key
    if read_zset(request, &key, source) == FAILED:
        return 0
    search.record = key.record
    search.target = 1 if kind & STORES else 0
    search.count, search.order = 0, UNSORTED
    search.any = search.stores_distance = search.with_distance = search.with_hash = search.with_position = False
    search.has_member = search.has_position = search.has_radius = search.has_box = False
    search.shape.corners, search.shape.corner_count = NULL, 0
    search.found, search.size, search.capacity = NULL, 0, 0
    if _read_search(request, options, kind, &search) and (search.record == NULL or _find(request, &search)):
        if search.target:
            _store(request, &search, b"geosearchstore" if kind & STORES else b"georadiusstore")
        else:
            _reply_found(request, &search)
    free(search.found)
    free(<void*> search.shape.corners)
    return 0


cdef int geosearch(Request request) noexcept nogil:
    return _run(request, 1, 2, BY_ARGS)


cdef int geosearchstore(Request request) noexcept nogil:
    return _run(request, 2, 3, BY_ARGS | STORES)


cdef int georadius(Request request) noexcept nogil:
    return _run(request, 1, 6, MAY_STORE)


cdef int georadius_ro(Request request) noexcept nogil:
    return _run(request, 1, 6, 0)


cdef int georadiusbymember(Request request) noexcept nogil:
    return _run(request, 1, 5, MAY_STORE)


cdef int georadiusbymember_ro(Request request) noexcept nogil:
    return _run(request, 1, 5, 0)


# Command declarations: see node.registry.spec


_TARGETS = (b"STORE", b"STOREDIST")


def _stored_at(start_from):
    return [KeySpec(OW | UPDATE, Keyword(arg, start_from), Range()) for arg in _TARGETS]


def _keys_with_targets(options):
    """A key finder that reports every STORE and STOREDIST target, although only the last one is written.

    Checking only the first, as the key specifications do, would let a client write where it may not.
    """

    def find(argv):
        found = [(1, RO | ACCESS)]
        at = options
        while at < len(argv):
            arg = argv[at].upper()
            if arg in _TARGETS and at + 1 < len(argv):
                found.append((at + 1, OW | UPDATE))
            at += 2 if arg in _TARGETS or arg == b"COUNT" else 1
        return found

    return find


OF_GEO = {
    "group": "geo", "categories": ["geo"],
    "complexity": "O(log N + M), M: members in the cells that the searched area touches",
}
READS = {"flags": READONLY, "keys": [key_at(1, RO | ACCESS)], **OF_GEO}

compiled(
    engine_handler(geosearch), b"GEOSEARCH", "Returns the members of a geospatial index within a circle, a box or a polygon.",
    arity=-7, since="6.2.0", **READS,
)
compiled(
    engine_handler(geosearchstore), b"GEOSEARCHSTORE",
    "Stores the members of a geospatial index within a circle, a box or a polygon in a sorted set.",
    arity=-8, since="6.2.0", flags=WRITE | DENYOOM, keys=[key_at(1, OW | UPDATE), key_at(2, RO | ACCESS)], **OF_GEO,
)
compiled(
    engine_handler(georadius), b"GEORADIUS", "Returns or stores the members of a geospatial index within a radius of a point.",
    arity=-6, since="3.2.0", flags=WRITE | DENYOOM, keys=[key_at(1, RO | ACCESS), *_stored_at(6)],
    find_keys=_keys_with_targets(6), deprecated_since="6.2.0",
    replaced_by="`GEOSEARCH` and `GEOSEARCHSTORE` with the `BYRADIUS` argument", **OF_GEO,
)
compiled(
    engine_handler(georadius_ro), b"GEORADIUS_RO", "Returns the members of a geospatial index within a radius of a point.",
    arity=-6, since="3.2.10", deprecated_since="6.2.0", replaced_by="`GEOSEARCH` with the `BYRADIUS` argument", **READS,
)
compiled(
    engine_handler(georadiusbymember), b"GEORADIUSBYMEMBER",
    "Returns or stores the members of a geospatial index within a radius of a given member.",
    arity=-5, since="3.2.0", flags=WRITE | DENYOOM, keys=[key_at(1, RO | ACCESS), *_stored_at(5)],
    find_keys=_keys_with_targets(5), deprecated_since="6.2.0",
    replaced_by="`GEOSEARCH` and `GEOSEARCHSTORE` with the `BYRADIUS` and `FROMMEMBER` arguments", **OF_GEO,
)
compiled(
    engine_handler(georadiusbymember_ro), b"GEORADIUSBYMEMBER_RO",
    "Returns the members of a geospatial index within a radius of a given member.",
    arity=-5, since="3.2.10", deprecated_since="6.2.0",
    replaced_by="`GEOSEARCH` with the `BYRADIUS` and `FROMMEMBER` arguments", **READS,
)
