"""Nearest-neighbour search in a graph: see search.pyx."""

from libc.stdint cimport uint32_t, uint64_t
from libc.string cimport memcpy

from node.base.parallel cimport CACHE_LINE_BYTES
from node.engine.vectors.nodes cimport Graph, Node, Point


cdef struct Heap:
    uint64_t* keys  # each packs a distance and a node index: see `key_of`
    size_t count, capacity


cdef struct Search:  # a search's state; the graph is only read. Must be zeroed before first use
    uint64_t* seen  # a bit for each node
    size_t seen_capacity
    Heap ahead  # nodes whose links are yet to be followed
    Heap found  # the nearest nodes; the keys are negated until `finish`
    Heap copies  # with `chains_copies`: nodes that were reached from an equal one, and put off
    size_t effort  # how many more nodes may have their links followed
    uint32_t next  # for a scan: nodes from this index on have been checked
    int is_stopped  # ends the search before its next step; any thread may set it
    Search* other  # the next in the graph's `searches` list
    char[CACHE_LINE_BYTES] _apart  # from the next worker's


cdef struct Condition:
    bint (*accepts)(void* what, const Node* node) noexcept nogil  # whether the node's member matches
    void* what
    size_t effort  # maximum number of nodes whose links are followed


cdef inline uint64_t key_of(float distance, uint32_t position) noexcept nogil:
    """Packs a distance and a node index into a key that sorts by distance. NaN sorts last."""
    cdef uint32_t bits
    memcpy(&bits, &distance, sizeof(bits))
    bits = <uint32_t> 0xFFFFFFFF if distance != distance else ~bits if bits >> 31 else bits | <uint32_t> 0x80000000
    return <uint64_t> bits << 32 | position


cdef inline uint32_t position_in(uint64_t key) noexcept nogil:
    return <uint32_t> key


cdef inline float distance_in(uint64_t key) noexcept nogil:
    cdef uint32_t bits = <uint32_t> (key >> 32)
    cdef float distance
    bits = bits ^ <uint32_t> 0x80000000 if bits >> 31 else ~bits
    memcpy(&distance, &bits, sizeof(distance))
    return distance


cdef bint keep(Heap* found, uint64_t key, size_t count) noexcept nogil
cdef void sort_keys(uint64_t* keys, size_t count) noexcept nogil
cdef uint32_t descend(const Graph* graph, const Point* point, uint32_t position, int layer, int end) noexcept nogil
cdef void search_layer(
    const Graph* graph, Search* search, const Point* point, uint32_t start, int layer, size_t count,
    const Condition* condition
) noexcept nogil
cdef void follow_copies(
    const Graph* graph, Search* search, const Point* point, size_t count, size_t wanted, const Condition* condition
) noexcept nogil
cdef void begin_layer(
    const Graph* graph, Search* search, const Point* point, uint32_t start, const Condition* condition
) noexcept nogil
cdef bint follow(
    const Graph* graph, Search* search, const Point* point, int layer, size_t count, const Condition* condition
) noexcept nogil
cdef void begin_scan(const Graph* graph, Search* search) noexcept nogil
cdef bint scan(const Graph* graph, Search* search, const Point* point, size_t count, const Condition* condition) noexcept nogil
cdef void finish(Search* search) noexcept nogil
cdef void make_seen_capacity(Search* search, uint32_t capacity) noexcept nogil
cdef void take_position(Heap* heap, uint32_t position, bint is_negated) noexcept nogil
cdef void close_search(Search* search) noexcept nogil
cdef void forget_search(Search* search) noexcept nogil
