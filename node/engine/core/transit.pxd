"""Exempts many small, short-lived allocations from maxmemory by their sum, which is cheaper than by address (memory.pyx)."""

from node.engine.core.memory cimport count_exempt

cdef enum:
    TRANSIT_STEP_BYTES = 16384


cdef inline void count_transit(size_t* total_bytes, Py_ssize_t change_bytes) noexcept nogil:
    """Adds to a sum that the node's lock guards. Only whole steps are exempt, so few calls touch the allocator's totals."""
    cdef Py_ssize_t before = total_bytes[0] // TRANSIT_STEP_BYTES
    total_bytes[0] += change_bytes
    cdef Py_ssize_t after = total_bytes[0] // TRANSIT_STEP_BYTES
    if after != before:
        count_exempt((after - before) * TRANSIT_STEP_BYTES)
