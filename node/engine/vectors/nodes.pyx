# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Stores vectors, each with links to its neighbours.

A vector is normalised to length 1, so that a dot product gives the angle between two. It is stored in one of
three forms: 4 bytes per dimension, 1 byte (integers up to 127, which stands for the largest component), or 1
bit (whether the component is positive).

Nodes have consecutive indices (`position`) from 0, so a link takes 4 bytes and picking a random node is trivial.
They are stored in chunks of a few hundred kilobytes; a small graph has one chunk, which grows. The vectors of
a chunk are contiguous, because a search reads about ten vectors for each list of links.

Source: Redis 8's page on vector sets, and VEMB … RAW there, for the forms.
"""

from libc.math cimport NAN, fabsf, isfinite, isnan, roundf, sqrtf
from libc.stdint cimport int8_t, int32_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset

from node.engine.core.bounds cimport bounded
from node.engine.core.memory cimport allocate, block_bytes, defragmented_block, free, give_block, resized, take_block


cdef extern from "../core/processor.h":
    pass  # which distances.h includes

cdef extern from "distances.h" nogil:
    void (*shoal_floats)(const float* one, const float** others, size_t number, size_t count, float* to) noexcept nogil
    void (*shoal_differences)(const float* one, const float** others, size_t number, size_t count, float* to) noexcept nogil
    int32_t (*shoal_bytes)(const int8_t* one, const int8_t* other, size_t count) noexcept nogil
    uint32_t (*shoal_bits)(const uint64_t* one, const uint64_t* other, size_t argv) noexcept nogil

products.of_floats, products.of_bytes, products.of_bits = shoal_floats, shoal_bytes, shoal_bits
products.of_differences = shoal_differences

cdef enum:
    CHUNK_BYTES = 1 << 18
    FIRST_POSITIONS = 2
    SLOTS_HEAD_BYTES = 16  # before a chunk's slots: the size of the padding before that
    LINE_BYTES = 64
    ALIGNED_BYTES_MIN = 4096  # larger chunks start at a cache line, so that a vector touches one fewer
    CLOSED_NODES = 1000  # nodes freed per step


cdef size_t form_bytes(int form, uint32_t dimensions) noexcept nogil:
    """The size of a vector in this form."""
    return dimensions if form == BYTES else (dimensions + 63) // 64 * 8 if form == BITS else 4 * <size_t> dimensions


cdef void _lay_out(Graph* graph, uint32_t capacity) noexcept nogil:
    """Sets the number of nodes per chunk, which must be a power of two."""
    graph.capacity, graph.shift = capacity, 0
    while capacity > 1:
        capacity >>= 1
        graph.shift += 1


cdef inline size_t _chunk_bytes(const Graph* graph) noexcept nogil:
    return SLOTS_HEAD_BYTES + graph.capacity * (graph.slot_bytes + graph.node_bytes)


cdef inline size_t* _padding(char* slots) noexcept nogil:
    """How far the slots were moved to align them."""
    return <size_t*> (slots - SLOTS_HEAD_BYTES)


cdef char* _new_slots(const Graph* graph) noexcept nogil:
    cdef size_t size = graph.capacity * graph.slot_bytes, mask = LINE_BYTES - 1 if size >= ALIGNED_BYTES_MIN else 0
    cdef char* slots = <char*> allocate(SLOTS_HEAD_BYTES + mask + size) + SLOTS_HEAD_BYTES
    cdef size_t padding = -<size_t> slots & mask
    slots += padding
    _padding(slots)[0] = padding
    return slots


cdef void _release_slots(char* slots) noexcept nogil:
    free(<char*> _padding(slots) - _padding(slots)[0])


cdef void _renew_slots(const Graph* graph, Chunk* chunk, size_t capacity) noexcept nogil:
    """Gives a chunk new slots and copies its first `capacity` slots into them."""
    cdef char* slots = _new_slots(graph)
    memcpy(slots, chunk.slots, capacity * graph.slot_bytes)
    _release_slots(chunk.slots)
    chunk.slots = slots


cdef char* own_slot(const Graph* graph, uint32_t position) noexcept nogil:
    """A node's slot, for writing."""
    return <char*> slot_at(graph, position)


cdef void open_graph(Graph* graph, int form, uint32_t dimensions, uint32_t links_max) noexcept nogil:
    """Initialises an empty graph."""
    cdef Node node
    memset(graph, 0, sizeof(Graph))
    graph.form, graph.dimensions, graph.links_max = form, dimensions, links_max
    graph.vector_bytes = form_bytes(form, dimensions)
    graph.slot_lead = sizeof(float) if form == BYTES else 0
    graph.slot_bytes = (graph.slot_lead + graph.vector_bytes + 3) & ~<size_t> 3
    graph.node_bytes = <char*> (node.links + 2 * links_max) - <char*> &node
    while <uint32_t> 2 << graph.level_bits <= links_max:
        graph.level_bits += 1
    _lay_out(graph, FIRST_POSITIONS)


cdef inline size_t _upper_bytes(const Graph* graph, int level) noexcept nogil:
    return level * (graph.links_max + 1) * sizeof(uint32_t)


cdef bint close_nodes(Graph* graph) noexcept nogil:
    """Frees a batch of nodes from the end, but not the members' records; False when none are left."""
    cdef uint32_t kept = graph.count - min(graph.count, <uint32_t> CLOSED_NODES)
    while graph.count > kept:
        free_last(graph)
    if kept:
        return True
    free(graph.chunks)
    graph.chunks = NULL
    return False


cdef size_t graph_bytes(const Graph* graph) noexcept nogil:
    """The graph's memory, without the members, which the table counts. Upper layers are estimated."""
    cdef size_t uppers = graph.count >> graph.level_bits
    return (
        graph.chunk_count * (_chunk_bytes(graph) + sizeof(Chunk)) + uppers * block_bytes(_upper_bytes(graph, 1))
    )


cdef Chunk* _add_chunk(Graph* graph, char* slots) noexcept nogil:
    cdef Chunk* chunk
    if not graph.chunk_count & (graph.chunk_count - 1):  # the capacity of `chunks` is a power of two
        graph.chunks = <Chunk*> resized(graph.chunks, max(2 * graph.chunk_count, <size_t> 1) * sizeof(Chunk))
    chunk = &graph.chunks[graph.chunk_count]
    chunk.slots, chunk.nodes = slots, <char*> allocate(graph.capacity * graph.node_bytes)
    graph.chunk_count += 1
    return chunk


cdef void _make_capacity(Graph* graph) noexcept nogil:
    """Ensures capacity for one more node."""
    if graph.count < graph.chunk_count * graph.capacity:
        return
    if graph.chunk_count == 1 and 2 * _chunk_bytes(graph) <= CHUNK_BYTES:
        _lay_out(graph, 2 * graph.capacity)
        _renew_slots(graph, graph.chunks, graph.count)
        graph.chunks.nodes = <char*> resized(graph.chunks.nodes, graph.capacity * graph.node_bytes)
    else:
        _add_chunk(graph, _new_slots(graph))


cdef uint32_t new_node(Graph* graph, const Point* point, float length, char* record, int level) noexcept nogil:
    """Appends a node without links; returns its index."""
    cdef uint32_t position = graph.count
    cdef Node* node
    _make_capacity(graph)
    graph.count += 1
    memcpy(own_slot(graph, position) + graph.slot_lead, point.vector, graph.vector_bytes)
    set_peak(graph, position, point.peak)
    node = node_at(graph, position)
    node.record, node.length, node.count, node.level, node.upper = record, length, 0, <uint8_t> level, NULL
    node.attributes = NULL
    if level:
        node.upper = <uint32_t*> take_block(_upper_bytes(graph, level))
        memset(node.upper, 0, _upper_bytes(graph, level))
    return position


cdef size_t attributes_bytes(const Node* node) noexcept nogil:
    """The memory used by a node's attributes."""
    return 0 if node.attributes == NULL else block_bytes(sizeof(uint32_t) + node.attributes.size)


cdef void put_attributes(Node* node, const char* text, size_t size) noexcept nogil:
    """Replaces a node's attributes; an empty text removes them."""
    cdef size_t had = attributes_bytes(node), needed = block_bytes(sizeof(uint32_t) + size) if size else 0
    if had != needed:
        if had:
            give_block(<char*> node.attributes, had)
        node.attributes = <Attributes*> take_block(needed) if size else NULL
    if size:
        bounded(<char*> node.attributes, sizeof(uint32_t) + size)
        node.attributes.size = <uint32_t> size
        memcpy(node.attributes.text, text, size)


cdef void defragment_node(const Graph* graph, Node* node) noexcept nogil:
    """Offers a node's attributes and upper layers to the allocator."""
    if node.attributes != NULL:
        node.attributes = <Attributes*> defragmented_block(<char*> node.attributes, sizeof(uint32_t) + node.attributes.size)
    if node.upper != NULL:
        node.upper = <uint32_t*> defragmented_block(<char*> node.upper, _upper_bytes(graph, node.level))


cdef void free_last(Graph* graph) noexcept nogil:
    """Frees the last node, but not its member's record."""
    cdef Node* node = node_at(graph, graph.count - 1)
    put_attributes(node, NULL, 0)
    if node.upper != NULL:
        give_block(<char*> node.upper, _upper_bytes(graph, node.level))
    graph.count -= 1
    if graph.count <= (graph.chunk_count - 1) * graph.capacity:
        graph.chunk_count -= 1
        _release_slots(graph.chunks[graph.chunk_count].slots)
        free(graph.chunks[graph.chunk_count].nodes)


cdef void copy_graph(const Graph* graph, Graph* other) noexcept nogil:
    """Copies the nodes into `other`. The copies still point to the same records."""
    cdef size_t at, size
    cdef uint32_t position
    cdef Node* node
    cdef char* upper
    cdef const char* attributes
    other[0] = graph[0]
    other.chunks, other.chunk_count, other.searches = NULL, 0, NULL
    for at in range(graph.chunk_count):
        slots = <char*> memcpy(_new_slots(graph), graph.chunks[at].slots, graph.capacity * graph.slot_bytes)
        memcpy(_add_chunk(other, slots).nodes, graph.chunks[at].nodes, graph.capacity * graph.node_bytes)
    for position in range(graph.count):
        node = node_at(other, position)
        attributes = attributes_of(node, &size)
        node.attributes = NULL
        put_attributes(node, attributes, size)
        if node.upper != NULL:
            size = _upper_bytes(graph, node.level)
            upper = take_block(size)
            memcpy(upper, node.upper, size)
            node.upper = <uint32_t*> upper


# Forms of a vector


cdef float give_form(int form, float* vector, uint32_t dimensions, char* to, float* peak) noexcept nogil:
    """Normalises `vector` in place and writes it to `to` in the given form; returns its original length.

    A vector without a direction (all zeros, or with an infinity or NaN) counts as orthogonal to all others.
    """
    cdef float square = 0, length = 1, greatest = 0, scale
    cdef uint32_t at = 0
    while at + 4 <= dimensions:  # sum in Redis's order: the last digit depends on it
        square += (
            vector[at] * vector[at] + vector[at + 1] * vector[at + 1]
            + vector[at + 2] * vector[at + 2] + vector[at + 3] * vector[at + 3]
        )
        at += 4
    while at < dimensions:
        square += vector[at] * vector[at]
        at += 1
    if square != 0:
        length = sqrtf(square)
        for at in range(dimensions):
            vector[at] /= length
    if not isfinite(length):  # the sign of a computed NaN depends on the processor
        length = NAN if isnan(length) else length
        for at in range(dimensions):
            vector[at] = NAN if isnan(vector[at]) else vector[at]
    peak[0] = 0
    if form == FLOATS:
        memcpy(to, vector, dimensions * sizeof(float))
    elif form == BITS:
        memset(to, 0, form_bytes(BITS, dimensions))
        for at in range(dimensions):
            if vector[at] > 0:
                (<uint64_t*> to)[at >> 6] |= <uint64_t> 1 << (at & 63)
    else:
        for at in range(dimensions):
            if fabsf(vector[at]) > greatest:
                greatest = fabsf(vector[at])
        peak[0] = greatest
        scale = <float> 127 / greatest if greatest else 0
        for at in range(dimensions):
            to[at] = <char> <int8_t> roundf(vector[at] * scale) if scale and isfinite(scale) else 0
    return length


cdef void restore(const Graph* graph, uint32_t position, float* to) noexcept nogil:
    """Reconstructs the vector that was added, as precisely as its form allows."""
    cdef const char* vector = vector_at(graph, position)
    cdef float peak = peak_at(graph, position), length = node_at(graph, position).length
    cdef uint32_t at
    for at in range(graph.dimensions):
        if graph.form == FLOATS:
            to[at] = (<const float*> vector)[at] * length
        elif graph.form == BYTES:
            to[at] = (<const int8_t*> vector)[at] * peak / <float> 127 * length
        else:
            to[at] = 1 if (<const uint64_t*> vector)[at >> 6] >> (at & 63) & 1 else -1
