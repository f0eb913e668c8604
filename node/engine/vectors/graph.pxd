"""Adding nodes to a graph and removing them: see graph.pyx."""

from libc.stdint cimport uint32_t

from node.engine.vectors.nodes cimport Graph, Point
from node.engine.vectors.search cimport Search


cdef uint32_t add_node(
    Graph* graph, Search* search, const Point* point, float length, char* record, size_t effort
) noexcept nogil
cdef void remove_node(Graph* graph, uint32_t position) noexcept nogil
cdef void move_node(const Graph* graph, uint32_t position, uint32_t to) noexcept nogil
cdef void make_mutual(const Graph* graph, uint32_t position) noexcept nogil
