"""The most memory that a union, an intersection or a difference of sets or sorted sets takes."""

from node.engine.core.records cimport value_bytes
from node.engine.core.values cimport big_bytes


cdef struct Operand:
    const char* record  # NULL: the key is missing
    size_t members


ctypedef Operand (*OperandAt)(const void* sources, int nth) noexcept nogil


cdef inline size_t result_bytes(
    const void* sources, int count, OperandAt operand_at, bint unites, bint intersects, size_t member_bytes
) noexcept nogil:
    """`member_bytes` is what building the result takes for a member, beyond its size in a source."""
    cdef size_t size = 0
    cdef int nth, first = 0
    cdef Operand operand
    for nth in range(1, count if intersects else 0):
        if operand_at(sources, nth).members < operand_at(sources, first).members:
            first = nth
    for nth in range(first, count if unites else first + 1):
        operand = operand_at(sources, nth)
        if operand.record != NULL:
            size += value_bytes(operand.record) + big_bytes(operand.record) + member_bytes * operand.members
    return size
