"""Helpers shared by the vector set commands: see common.pyx."""

from libc.stdint cimport uint32_t

from node.engine.request cimport Key, Request
from node.engine.vectors.nodes cimport Point
from node.engine.vectors.value cimport VectorSet


cdef struct Given:  # a vector parsed from a request
    float* vector  # NULL: there is none
    uint32_t dimensions
    uint32_t reduced  # the target dimensions of REDUCE; 0 without REDUCE


cdef int read_vector_set(Request request, Key* key, int arg) noexcept nogil
cdef int find_vector_set(Request request, Key* key, int arg) noexcept nogil

cdef int read_given(Request request, int arg, Given* given, bint may_reduce) noexcept nogil
cdef int reject_dimensions(Request request, const char* what, uint32_t given, const char* who, uint32_t wanted) noexcept nogil
cdef bint fits(Request request, const VectorSet* set, Given* given, bint may_be_reduced) noexcept nogil
cdef float make_point(const VectorSet* set, Given* given, Point* point) noexcept nogil
cdef void close_given(Given* given) noexcept nogil

cdef int reject_arity(Request request) noexcept nogil


cdef inline char map_head(Request request) noexcept nogil:
    """The type byte of a map reply. In RESP2 it is an array, whose length counts both names and values."""
    return c"*" if request.version == 2 else c"%"
