"""The names of the vector forms, which other modules also report."""

from node.engine.vectors.nodes cimport Graph

cdef const char* form_name(const Graph* graph) noexcept nogil
