# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Commands that report on a vector set: its members (sorted or random), its graph and its properties.

Source: Redis 8's pages of these commands, and its replies.
"""

from libc.stdint cimport int64_t, uint32_t
from libc.string cimport memcmp, memset

from node.engine.command cimport engine_handler
from node.engine.core.memory cimport allocate, free
from node.engine.core.numbers cimport parse_integer
from node.engine.core.random cimport below
from node.engine.core.ranking cimport Position, entry_in, locate, move_on, rank_of
from node.engine.core.records cimport key_bytes, key_of
from node.engine.replies cimport reply_simple
from node.engine.request cimport MISSING, FAILED, Key, Request
from node.engine.vectors.commands cimport form_name
from node.engine.vectors.common cimport map_head, read_vector_set, reject_arity
from node.engine.vectors.nodes cimport Graph, Point, distance_to, links_in, node_at, point_at
from node.engine.vectors.value cimport VectorSet, find_member, position_of_member, vector_set

from node.registry.keyspec import key as key_at
from node.registry.spec import ACCESS, FAST, READONLY, RO, Flag, compiled


cdef enum:
    REPEATS_MAX = 10000000  # maximum members in a VRANDMEMBER reply with a negative count


# The graph


cdef int vinfo(Request request) noexcept nogil:
    cdef Key key
    cdef const VectorSet* set
    cdef int found = read_vector_set(request, &key, 1)
    if found == MISSING:
        return request.reply_null_array()
    if found == FAILED:
        return 0
    set = vector_set(key.record)
    request.reply_length(map_head(request), 18 if request.version == 2 else 9)
    reply_simple(request, b"quant-type")
    reply_simple(request, form_name(&set.graph))
    _reply_property(request, b"hnsw-m", set.graph.links_max)
    _reply_property(request, b"vector-dim", set.graph.dimensions)
    _reply_property(request, b"projection-input-dim", set.given_dimensions)
    _reply_property(request, b"size", set.graph.count)
    _reply_property(request, b"max-level", set.graph.top)
    _reply_property(request, b"attributes-count", set.attribute_count)
    _reply_property(request, b"vset-uid", set.number)
    return _reply_property(request, b"hnsw-max-node-uid", set.graph.last_id)


cdef int _reply_property(Request request, const char* name, int64_t number) noexcept nogil:
    reply_simple(request, name)
    return request.reply_integer(number)


cdef int vlinks(Request request) noexcept nogil:
    cdef Key key
    cdef const Graph* graph
    cdef const char* member
    cdef uint32_t position
    cdef int layer, found
    if request.argc > 4 or (request.argc == 4 and not request.arg_is(3, b"withscores")):
        return reject_arity(request)
    found = read_vector_set(request, &key, 1)
    if found == FAILED:
        return 0
    member = find_member(vector_set(key.record), request.argv[2], request.sizes[2]) if found else NULL
    if member == NULL:
        return request.reply_null()
    graph, position = &vector_set(key.record).graph, position_of_member(member)
    request.reply_length(c"*", node_at(graph, position).level + 1)
    for layer in range(node_at(graph, position).level, -1, -1):
        _reply_links(request, graph, position, layer, request.argc == 4)
    return 0


cdef void _reply_links(Request request, const Graph* graph, uint32_t position, int layer, bint has_scores) noexcept nogil:
    cdef Point point = point_at(graph, position)
    cdef uint32_t count, at
    cdef const uint32_t* links = links_in(graph, node_at(graph, position), layer, &count)
    cdef const char* member
    if has_scores:
        request.reply_length(map_head(request), 2 * count if request.version == 2 else count)
    else:
        request.reply_length(c"*", count)
    for at in range(count):
        member = node_at(graph, links[at]).record
        request.reply_bulk(key_of(member), key_bytes(member))
        if has_scores:
            request.reply_double(<float> (1 - <double> distance_to(graph, &point, links[at]) / 2))


# Members


cdef void _reply_member(Request request, const Graph* graph, uint32_t position) noexcept nogil:
    cdef const char* member = node_at(graph, position).record
    request.reply_bulk(key_of(member), key_bytes(member))


cdef int vrandmember(Request request) noexcept nogil:
    cdef Key key
    cdef const Graph* graph
    cdef int64_t count = 1, _
    cdef int found
    if request.argc > 3:
        return reject_arity(request)
    if request.argc == 3 and not parse_integer(request.argv[2], request.sizes[2], &count):
        return request.reply_error(b"ERR COUNT value is not an integer")
    if not count:
        return request.reply(b"*0\r\n", 4)
    found = read_vector_set(request, &key, 1)
    if found == FAILED:
        return 0
    if found == MISSING:
        return request.reply_null() if request.argc == 2 else request.reply(b"*0\r\n", 4)
    if count < -REPEATS_MAX:
        return request.reply_error(b"ERR value is out of range")
    graph = &vector_set(key.record).graph
    if request.argc == 2:
        _reply_member(request, graph, <uint32_t> below(&request.random, graph.count))
    elif count > 0:
        _reply_different(request, graph, <uint32_t> min(count, <int64_t> graph.count))
    else:
        request.reply_length(c"*", -count)
        for _ in range(-count):
            _reply_member(request, graph, <uint32_t> below(&request.random, graph.count))
    return 0


cdef void _reply_different(Request request, const Graph* graph, uint32_t count) noexcept nogil:
    """Replies with `count` distinct members; every subset is equally likely (Floyd's algorithm)."""
    cdef size_t size = (graph.count + 7) >> 3
    cdef unsigned char* chosen = <unsigned char*> allocate(size)
    cdef uint32_t last, position
    memset(chosen, 0, size)
    request.reply_length(c"*", count)
    for last in range(graph.count - count, graph.count):
        position = <uint32_t> below(&request.random, last + 1)
        if chosen[position >> 3] >> (position & 7) & 1:
            position = last
        chosen[position >> 3] |= 1 << (position & 7)
        _reply_member(request, graph, position)
    free(chosen)


cdef struct Bound:  # of names
    const char* name
    size_t size
    char kind  # `[`, `(`, `-` or `+`


cdef bint _read_bound(Request request, int arg, Bound* bound, const char* why) noexcept nogil:
    """Parses a range bound; refuses the request with `why` and returns False if it is invalid."""
    cdef const char* text = request.argv[arg]
    bound.name, bound.size = text + 1, request.sizes[arg] - 1
    bound.kind = text[0] if request.sizes[arg] else 0
    if (
        ((bound.kind == c"-" or bound.kind == c"+") and not bound.size)
        or ((bound.kind == c"[" or bound.kind == c"(") and request.sizes[arg] > 1)
    ):
        return True
    request.reply_error(why)
    return False


cdef Py_ssize_t _members_before(const VectorSet* set, const Bound* bound, char above) noexcept nogil:
    """The number of members before a bound. If its kind is `above`, an equal member counts too."""
    cdef const char* member
    cdef Py_ssize_t rank
    cdef Position position
    if bound.kind == c"-":
        return 0
    if bound.kind == c"+":
        return set.ranking.count
    rank = rank_of(&set.ranking, 0, bound.name, bound.size)
    if bound.kind != above or rank == set.ranking.count:
        return rank
    locate(&set.ranking, rank, &position)
    member = entry_in(&set.ranking, &position).record
    return rank + (key_bytes(member) == bound.size and memcmp(key_of(member), bound.name, bound.size) == 0)


cdef int vrange(Request request) noexcept nogil:
    cdef Key key
    cdef Bound start, end
    cdef Position position
    cdef const char* member
    cdef int64_t count = -1, first = 0, size = 0, _
    cdef int found
    if request.argc > 5:
        return reject_arity(request)
    if request.argc == 5 and not parse_integer(request.argv[4], request.sizes[4], &count):
        return request.reply_error(b"ERR invalid COUNT value")
    if not _read_bound(request, 2, &start, b"ERR invalid start range format"):
        return 0
    if not _read_bound(request, 3, &end, b"ERR invalid end range format"):
        return 0
    if start.kind == c"+" or end.kind == c"-":
        return request.reply_error(b"ERR '-' can only be used as first argument, '+' only as second")
    found = read_vector_set(request, &key, 1)
    if found == FAILED:
        return 0
    if found:
        first = _members_before(vector_set(key.record), &start, c"(")
        size = max(_members_before(vector_set(key.record), &end, c"[") - first, <int64_t> 0)
    if count >= 0:
        size = min(size, count)
    request.reply_length(c"*", size)
    if size:
        locate(&vector_set(key.record).ranking, first, &position)
        for _ in range(size):
            member = entry_in(&vector_set(key.record).ranking, &position).record
            request.reply_bulk(key_of(member), key_bytes(member))
            move_on(&vector_set(key.record).ranking, &position)
    return 0


OF_VECTORS = {"group": "module", "categories": []}
READS = [key_at(1, RO | ACCESS)]

compiled(
    engine_handler(vinfo), b"VINFO", "Returns the parameters of a vector set, and how many members it has.",
    arity=2, since="8.0.0", flags=READONLY | FAST | Flag.MODULE, keys=[key_at(1, RO | ACCESS)], complexity="O(1)", **OF_VECTORS,
)
compiled(
    engine_handler(vlinks), b"VLINKS", "Returns a member's neighbours in each layer of the graph, highest layer first.",
    arity=-3, since="8.0.0", flags=READONLY | FAST | Flag.MODULE, keys=READS, complexity="O(1)", **OF_VECTORS,
)
compiled(
    engine_handler(vrandmember), b"VRANDMEMBER",
    "Returns random members of a vector set; they are distinct unless the count is negative.",
    arity=-2, since="8.0.0", flags=READONLY | Flag.MODULE, keys=READS, complexity="O(M), M: members returned",
    **OF_VECTORS,
)
compiled(
    engine_handler(vrange), b"VRANGE", "Returns the members of a vector set between two names, in alphabetical order.",
    arity=-4, since="8.4.0", flags=READONLY | Flag.MODULE, keys=READS,
    complexity="O(log N + M), N: members, M: members returned", **OF_VECTORS,
)
