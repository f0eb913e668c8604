"""The nearest of a graph's vectors: see search.pyx."""

from libc.stdint cimport uint32_t, uint64_t

from node.engine.vectors.nodes cimport Graph, Node, Point


cdef struct Heap:
    uint64_t* keys  # a distance with a place each: see `key_of`
    size_t count, room


cdef struct Search:  # what it needs beside the graph, which it does not change; zeros before the first one
    uint64_t* seen  # a bit for each place
    size_t seen_room
    Heap ahead  # nodes whose links are yet to be followed
    Heap found  # the nearest ones, negated as long as it goes on
    size_t effort  # the links of so many nodes may still be followed
    uint32_t next  # of a scan: places from here on were looked at
    bint is_stopped  # it ends before its next step
    Search* other  # the next one of the graph's `searches`


cdef struct Condition:
    bint (*accepts)(void* what, const Node* node) noexcept nogil  # whether its member meets it
    void* what
    size_t effort  # the links of so many nodes are followed at most


cdef inline uint32_t place_in(uint64_t key) noexcept nogil:
    return <uint32_t> key


cdef inline float distance_in(uint64_t key) noexcept nogil:
    cdef uint32_t bits = <uint32_t> (key >> 32)
    bits = bits ^ <uint32_t> 0x80000000 if bits >> 31 else ~bits
    return (<float*> &bits)[0]


cdef uint64_t key_of(float distance, uint32_t place) noexcept nogil
cdef void sort_keys(uint64_t* keys, size_t count) noexcept nogil
cdef uint32_t approach(const Graph* graph, const Point* point, uint32_t place, int layer, int end) noexcept nogil
cdef void search_layer(
    const Graph* graph, Search* search, const Point* point, uint32_t start, int layer, size_t count,
    const Condition* condition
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
cdef void make_seen_room(Search* search, uint32_t places) noexcept nogil
cdef void take_place(Heap* heap, uint32_t place, bint is_negated) noexcept nogil
cdef void close_search(Search* search) noexcept nogil
cdef void forget_search(Search* search) noexcept nogil
