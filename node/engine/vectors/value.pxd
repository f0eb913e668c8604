"""Vector sets as values: see value.pyx."""

from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.string cimport memcpy

from node.engine.core.ranking cimport Ranking
from node.engine.core.records cimport big_value, is_big, value_of
from node.engine.core.table cimport Table
from node.engine.core.values cimport Type, Value
from node.engine.vectors.nodes cimport Graph, Node, Point, node_at

cdef enum:
    POSITION_BYTES = 4
    MATRIX_MAX = 1 << 27  # maximum numbers in the projection matrix (REDUCE) that a file stores


cdef struct VectorSet:
    Value head
    Table table  # maps each member to the index of its node in the graph
    Ranking ranking  # the members in alphabetical order
    Graph graph
    uint32_t given_dimensions  # of input vectors, before REDUCE; 0 without REDUCE
    float* matrix  # the projection matrix; only stored if a file had a non-standard one
    int64_t attribute_count  # members that have attributes
    int64_t number  # unique among the sets of this process


cdef Type vectors_type


cdef inline bint is_vector_set(const char* record) noexcept nogil:
    return is_big(record) and big_value(record).type == &vectors_type


cdef inline VectorSet* vector_set(const char* record) noexcept nogil:
    return <VectorSet*> big_value(record)


cdef inline uint32_t position_of_member(const char* member) noexcept nogil:
    """The node index stored in a member's record."""
    cdef uint32_t position
    memcpy(&position, value_of(member), POSITION_BYTES)
    return position


cdef inline Node* node_of(const VectorSet* set, const char* member) noexcept nogil:
    return node_at(&set.graph, position_of_member(member))


cdef VectorSet* new_vector_set(int form, uint32_t dimensions, uint32_t given_dimensions, uint32_t links_max) noexcept nogil
cdef char* new_member(VectorSet* set, const char* name, size_t size, uint32_t position) noexcept nogil
cdef char* find_member(const VectorSet* set, const char* name, size_t size) noexcept nogil
cdef bint add_vector(
    VectorSet* set, const char* name, size_t size, const Point* point, float length, size_t effort
) noexcept nogil
cdef bint remove_vector(VectorSet* set, const char* name, size_t size) noexcept nogil
cdef bint set_attributes(VectorSet* set, const char* name, size_t size, const char* text, size_t text_size) noexcept nogil
cdef void reduce(const VectorSet* set, float* vector) noexcept nogil
