# cython: language_level=3
"""See limits.pxd."""

from libc.stdint cimport INT64_MAX


cdef Limits limits_of(limits):
    """Copies the limits from `node.base.size_limits` into a C struct."""
    cdef Limits small
    small.zset_entries = limits.zset_max_listpack_entries
    small.zset_value = limits.zset_max_listpack_value
    small.list_entries, small.list_bytes = limits.list_entries, limits.list_bytes
    small.list_shrunk_entries, small.list_shrunk_bytes = limits.list_shrunk_entries, limits.list_shrunk_bytes
    small.list_depth = limits.list_compress_depth
    small.hash_entries = limits.hash_max_listpack_entries
    small.hash_value = limits.hash_max_listpack_value
    small.stream_entries = min(limits.stream_node_entries, INT64_MAX)
    small.stream_bytes = limits.stream_node_bytes
    small.idmp_duration_s, small.idmp_entries = limits.stream_idmp_duration, limits.stream_idmp_maxsize
    small.set_ints = limits.set_max_intset_entries
    small.set_entries = limits.set_max_listpack_entries
    small.set_value = limits.set_max_listpack_value
    small.string_bytes = limits.string_max_bytes
    small.hyperloglog_bytes = limits.hll_sparse_max_bytes
    small.array_slice_bits = limits.array_slice_size.bit_length() - 1
    small.array_sparse_max, small.array_sparse_min = limits.array_sparse_kmax, limits.array_sparse_kmin
    small.dump_compressed, small.dump_reader = limits.dump_compressed, limits.dump_reader
    return small
