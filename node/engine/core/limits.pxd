"""The size limits of the compact encodings: see node.base.size_limits."""

from libc.stdint cimport int64_t


cdef struct Limits:  # of small collections: number of entries, and bytes per entry
    int64_t zset_entries, zset_value
    int64_t list_entries, list_bytes  # of a listpack
    int64_t list_shrunk_entries, list_shrunk_bytes  # at which a quicklist converts back to a listpack
    int64_t list_depth  # chunks at each end of a list that are not compressed; 0: none is compressed
    int64_t hash_entries, hash_value
    int64_t stream_entries, stream_bytes  # of one node
    int64_t idmp_duration_s, idmp_entries  # for new streams: how long producer IDs are kept, and how many
    int64_t set_ints, set_entries, set_value  # `set_ints`: entries of an intset
    int64_t string_bytes  # of any string
    int64_t hyperloglog_bytes  # of the sparse encoding
    int64_t array_slice_bits  # log2 of the number of positions in a slice
    int64_t array_sparse_max, array_sparse_min  # elements up to which a slice stays, or turns again, sparse
    bint dump_compressed  # whether DUMP compresses strings
    int dump_reader  # which server's format DUMP uses for hashes with field expiries: see `Saving`


cdef Limits limits_of(limits)
