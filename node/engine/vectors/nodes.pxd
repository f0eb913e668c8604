"""Stored vectors and their links: see nodes.pyx."""

from libc.stdint cimport int8_t, int32_t, uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcmp

from node.engine.core.memory cimport prefetch


cdef struct Products:  # product of two vectors, per form: the loops from distances.h for this processor
    void (*of_floats)(const float* one, const float** others, size_t number, size_t count, float* to) noexcept nogil
    void (*of_differences)(const float* one, const float** others, size_t number, size_t count, float* to) noexcept nogil
    int32_t (*of_bytes)(const int8_t* one, const int8_t* other, size_t count) noexcept nogil
    uint32_t (*of_bits)(const uint64_t* one, const uint64_t* other, size_t argv) noexcept nogil

cdef Products products


cdef enum:
    # Forms (quantisation) in which vectors are stored; files use the same numbers
    FLOATS = 0
    BYTES = 1
    BITS = 2
    COORDINATES = 3  # floats whose distance is the square of the Euclidean one; only in search indexes

    LEVEL_MAX = 16
    LINKS_MAX = 4096  # per node and layer; twice as many in the lowest layer
    DIMENSIONS_MAX = 65536
    MEASURED_MAX = 32  # nodes in one call of `distances_to`


cdef struct Point:  # a vector in one of these forms
    const char* vector
    float peak  # for BYTES: the largest absolute component, which maps to 127; with `has_lengths`: see `distances_to`


cdef struct Attributes:
    uint32_t size
    char text[1]


cdef struct Node:
    char* record  # of its member; the record's value is the node's index (`position`)
    Attributes* attributes  # of its member; NULL if it has none
    uint32_t* upper  # per layer above the lowest: a count and `links_max` link slots; NULL at level 0
    float length  # of the vector before normalisation
    uint16_t count  # of links in the lowest layer
    uint8_t level  # the highest layer it is in
    uint32_t links[1]  # allocated for twice `links_max`


cdef struct Chunk:
    char* slots  # the vectors; shared copy-on-write between a graph and its copies
    char* nodes


cdef struct Watcher:  # is called before a node changes
    # `leaves`: its vector and record change too, not only its links
    void (*before_change)(void* owner, uint32_t position, bint leaves) noexcept nogil
    void* owner
    Watcher* next


cdef struct Graph:
    Chunk* chunks  # each holds `capacity` nodes
    size_t chunk_count
    uint32_t capacity
    int shift
    uint32_t count  # of nodes, which have the indices 0 to `count` - 1
    int form
    # Only in search indexes
    bint has_lengths  # vectors are not normalised; see `distances_to`
    bint chains_copies  # see graph.pyx
    Watcher* watchers  # a list of the snapshots that are writing the graph
    uint32_t dimensions, links_max
    int level_bits  # one node in 2^`level_bits` is also in the next layer up
    int top  # the highest layer; node 0 is in it and is the entry point of searches
    uint64_t last_id  # how many nodes were ever added
    size_t vector_bytes, node_bytes
    size_t slot_bytes, slot_lead  # `slot_lead`: the vector's offset in its slot; for BYTES, after the peak
    void* searches  # list of each `Search` running in a thread (see shared.pyx); NULL if there is none


cdef inline Chunk* chunk_of(const Graph* graph, uint32_t position) noexcept nogil:
    return &graph.chunks[position >> graph.shift]


cdef inline const char* slot_at(const Graph* graph, uint32_t position) noexcept nogil:
    """A node's slot, for reading. Use `own_slot` for writing."""
    return chunk_of(graph, position).slots + (position & (graph.capacity - 1)) * graph.slot_bytes


cdef inline const char* vector_at(const Graph* graph, uint32_t position) noexcept nogil:
    return slot_at(graph, position) + graph.slot_lead


cdef inline float peak_at(const Graph* graph, uint32_t position) noexcept nogil:
    return (<const float*> slot_at(graph, position))[0] if graph.form == BYTES else 0


cdef inline void set_peak(const Graph* graph, uint32_t position, float peak) noexcept nogil:
    """Stores a node's peak; does nothing for forms without peaks."""
    if graph.form == BYTES:
        (<float*> own_slot(graph, position))[0] = peak


cdef inline Node* node_at(const Graph* graph, uint32_t position) noexcept nogil:
    return <Node*> (chunk_of(graph, position).nodes + (position & (graph.capacity - 1)) * graph.node_bytes)


cdef inline const char* attributes_of(const Node* node, size_t* size) noexcept nogil:
    size[0] = 0 if node.attributes == NULL else node.attributes.size
    return NULL if node.attributes == NULL else node.attributes.text


cdef inline Point point_at(const Graph* graph, uint32_t position) noexcept nogil:
    cdef Point point
    point.vector, point.peak = vector_at(graph, position), peak_at(graph, position)
    if graph.has_lengths:
        point.peak = node_at(graph, position).length
    return point


cdef inline bint are_copies(const Graph* graph, uint32_t one, uint32_t other) noexcept nogil:
    return memcmp(slot_at(graph, one), slot_at(graph, other), graph.slot_bytes) == 0


cdef inline uint32_t* links_in(const Graph* graph, Node* node, int layer, uint32_t* count) noexcept nogil:
    """Returns a node's links in a layer, and their number in `count`. The node must be in that layer."""
    cdef uint32_t* upper
    if layer == 0:
        count[0] = node.count
        return node.links
    upper = node.upper + (layer - 1) * (graph.links_max + 1)
    count[0] = upper[0]
    return upper + 1


cdef inline void distances_to(
    const Graph* graph, const Point* point, const uint32_t* positions, size_t count, float* to
) noexcept nogil:
    """Between normalised vectors it is from 0 for the same direction to 2 for the opposite one.

    With `has_lengths`, a query has the `peak` 0, and its distance is Euclidean, or 1 less the inner product. Links cannot be
    chosen by that: every node would want the same few short or long vectors. So a node has its length as its `peak`, and
    the distance between nodes is |a - b|² / (|a| |b|), which joins those of similar direction and length.
    A Euclidean query is drawn to short vectors, so there the square roots of the lengths are used, and 0 counts as the other's.
    """
    cdef float[MEASURED_MAX] lengths
    cdef (const float*)[MEASURED_MAX] vectors
    cdef size_t at
    if graph.form == BYTES or graph.form == BITS:
        for at in range(count):
            to[at] = _quantised_distance(graph, point, vector_at(graph, positions[at]))
        return
    for at in range(count):
        vectors[at] = <const float*> vector_at(graph, positions[at])
        prefetch(vectors[at])  # it also keeps gcc from vectorising this loop, which made it slower
    if graph.has_lengths and point.peak != 0:
        for at in range(count):
            lengths[at] = node_at(graph, positions[at]).length or point.peak
        products.of_differences(<const float*> point.vector, vectors, count, graph.dimensions, to)
        for at in range(count):
            to[at] /= point.peak * lengths[at]
        return
    if graph.form == COORDINATES:
        products.of_differences(<const float*> point.vector, vectors, count, graph.dimensions, to)
        return
    products.of_floats(<const float*> point.vector, vectors, count, graph.dimensions, to)
    for at in range(count):
        to[at] = 1 - to[at]


cdef inline float distance_to(const Graph* graph, const Point* point, uint32_t position) noexcept nogil:
    cdef float distance
    distances_to(graph, point, &position, 1, &distance)
    return distance


cdef inline float _quantised_distance(const Graph* graph, const Point* point, const char* vector) noexcept nogil:
    cdef float peak
    if graph.form == BITS:
        return <float> products.of_bits(
            <const uint64_t*> point.vector, <const uint64_t*> vector, graph.vector_bytes >> 3
        ) * 2 / <float> graph.dimensions
    peak = (<const float*> (vector - sizeof(float)))[0]
    if point.peak == 0 or peak == 0:
        return 1
    peak = 1 - (point.peak / <float> 127) * (peak / <float> 127) * products.of_bytes(
        <const int8_t*> point.vector, <const int8_t*> vector, graph.dimensions
    )
    return 0 if peak < 0 else 2 if peak > 2 else peak


cdef char* own_slot(const Graph* graph, uint32_t position) noexcept nogil
cdef size_t form_bytes(int form, uint32_t dimensions) noexcept nogil
cdef void open_graph(Graph* graph, int form, uint32_t dimensions, uint32_t links_max) noexcept nogil
cdef bint close_nodes(Graph* graph) noexcept nogil
cdef size_t graph_bytes(const Graph* graph) noexcept nogil
cdef uint32_t new_node(Graph* graph, const Point* point, float length, char* record, int level) noexcept nogil
cdef void put_attributes(Node* node, const char* text, size_t size) noexcept nogil
cdef size_t attributes_bytes(const Node* node) noexcept nogil
cdef void defragment_node(const Graph* graph, Node* node) noexcept nogil
cdef void free_last(Graph* graph) noexcept nogil
cdef void copy_graph(const Graph* graph, Graph* other) noexcept nogil

cdef float give_form(int form, float* vector, uint32_t dimensions, char* to, float* peak) noexcept nogil
cdef void restore(const Graph* graph, uint32_t position, float* to) noexcept nogil
