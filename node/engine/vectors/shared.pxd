"""Searches in threads: see shared.pyx."""

from libc.stdint cimport uint32_t

from node.engine.vectors.nodes cimport Graph
from node.engine.vectors.search cimport Search


cdef void begin_shared(Graph* graph, Search* search) noexcept nogil
cdef void end_shared(Graph* graph, Search* search) noexcept nogil

cdef void enter_graph() noexcept nogil
cdef void yield_to_writer() noexcept nogil
cdef void leave_graph() noexcept nogil

cdef bint hold_searches(const Graph* graph) noexcept nogil
cdef void resume_searches(const Graph* graph) noexcept nogil
cdef void node_moved(const Graph* graph, uint32_t position, uint32_t to) noexcept nogil
cdef void remove_last_node(const Graph* graph) noexcept nogil
