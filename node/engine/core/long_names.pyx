# cython: language_level=3
"""The free memory that a node reserves for copies of long key names.

Events, tracking, indexes, modules, snapshots and moves copy a name. So the tables of databases count their
long names, and large writes leave room for RESERVED_COPIES of them all, since they may expire together. Nothing is allocated for
that. Reads, loads and replication ignore the reserve. node.dispatch.name_reserve admits new names.

The reserve may therefore be missing when a key expires. Code that copies its name then asks `can_copy`, and has a fallback.
"""

from libc.stdint cimport int32_t, int64_t

from node.base.atomics cimport add_int64, peek_int64
from node.engine.core.counted_table cimport CountedTable

cdef int64_t _total_mb = 0


cdef void count_name(Table* table, size_t size, int sign) noexcept nogil:
    """A long name enters (1) or leaves (-1) a database's table."""
    cdef int32_t change_mb = sign * <int32_t> (size >> 20)
    (<CountedTable*> table).long_names_mb += change_mb
    add_int64(&_total_mb, change_mb)


cdef void forget_names(Table* table) noexcept nogil:
    """A `CountedTable` is about to be freed."""
    if (<CountedTable*> table).long_names_mb:
        add_int64(&_total_mb, -(<CountedTable*> table).long_names_mb)


cdef size_t reserve_bytes() noexcept nogil:
    return RESERVED_COPIES * <size_t> max(peek_int64(&_total_mb), 0) << 20
