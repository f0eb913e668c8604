"""What every table of a database is: see node.engine.keyspace.partition."""

from libc.stdint cimport int32_t, uint32_t

from node.engine.core.table cimport Table


cdef struct CountedTable:
    Table records
    uint32_t owners
    int32_t long_names_mb
