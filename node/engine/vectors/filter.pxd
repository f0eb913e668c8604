"""Filter expressions on attributes: see filter.pyx."""

from node.engine.core.buffer cimport Buffer
from node.engine.vectors.json cimport Operand


cdef struct Filter:  # must be zeroed before parsing
    Buffer steps  # one character per step
    Buffer operands, items  # `operands` are in step order; `items` are the elements of lists
    Buffer waiting  # the operator stack during parsing
    Buffer stack  # the evaluation stack, allocated for its maximum depth


cdef bint read_filter(Filter* filter, const char* text, size_t size, size_t* error) noexcept nogil
cdef bint is_met(const Filter* filter, const char* json, size_t size) noexcept nogil
cdef void close_filter(Filter* filter) noexcept nogil
