"""A database as the engine sees it: see keyspace.pyx."""

from libc.stdint cimport int64_t

from node.engine.keyspace.slots cimport Slots
from node.engine.keyspace.use_clock cimport UseClock


cdef struct Limits:  # of small collections: number of entries, and bytes per entry
    int64_t zset_entries, zset_value
    int64_t list_entries, list_bytes  # of a listpack
    int64_t list_shrunk_entries, list_shrunk_bytes  # at which a quicklist converts back to a listpack
    int64_t hash_entries, hash_value
    int64_t stream_entries, stream_bytes  # of one node
    int64_t idmp_duration_s, idmp_entries  # for new streams: how long producer IDs are kept, and how many
    int64_t set_ints, set_entries, set_value  # `set_ints`: entries of an intset
    int64_t string_bytes  # of any string
    int64_t hyperloglog_bytes  # of the sparse encoding
    int64_t array_slice_bits  # log2 of the number of positions in a slice
    int64_t array_sparse_max, array_sparse_min  # elements up to which a slice stays, or turns again, sparse
    bint dump_compressed  # whether DUMP compresses strings
    int dump_reader  # which server's format DUMP uses for hashes with field deadlines: see `Saving`


cdef Limits limits_of(limits)


cdef class Keyspace:
    cdef public int index
    cdef public list databases  # of the node, this one included; None: there is no other
    cdef public bint is_clustered  # keys do not leave their database
    cdef public object readable  # cluster: a byte per slot, non-zero if its keys may be read here; else None
    cdef public Slots slots
    cdef public int64_t count
    cdef public int64_t hits, misses
    cdef public Py_ssize_t longest  # upper bound on the keys in any slot not known to be big
    cdef public object deadlines, field_deadlines
    cdef public UseClock uses  # of the node
    cdef Limits small
    cdef object _limits
