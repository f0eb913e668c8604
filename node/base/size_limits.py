"""Size limits for strings and compact collections, the settings of DUMP, and the backlog's exemption.

The limits are the directives *-max-listpack-*, list-compress-depth, set-max-intset-entries,
stream-node-max-*, stream-idmp-*, hll-sparse-max-bytes, array-* and proto-max-bulk-len. DUMP follows
rdbcompression and rdb-field-expiry.

They can change at run time, so every operation that may grow a collection gets the current limits. A
collection that was converted under tighter limits stays as it is.

Source: redis.conf of Redis 7.2, "ADVANCED CONFIG"; quicklist.c for what the limit of lists means.
"""

from dataclasses import dataclass, field

EXEMPT_BACKLOG_BYTES = 10 << 20
"""So much of the replication backlog does not count toward maxmemory. It is Valkey's default size."""

_NODE_BYTES = (4096, 8192, 16384, 32768, 65536)
# The byte limit that applies with a limit on entries, since an entry may be long.
_SAFE_BYTES = 8192
_STREAM_BYTES = 1 << 30
_UNLIMITED = (1 << 63) - 1


@dataclass(frozen=True, slots=True)
class Limits:
    """Limits on entries (fields, members) and on the bytes of one entry. `list_max_listpack_size` counts
    entries if positive; -1 to -5 mean 4, 8, 16, 32 and 64 KB in total.

    The derived limits for lists are computed once: the entries and bytes (including the header) of a
    listpack, and the sizes at which a shrinking quicklist becomes a listpack again. Those are half of the
    configured limit, so that a list at the limit does not flip back and forth. The limits for stream nodes
    are derived too; 0 means no limit there.
    """

    list_max_listpack_size: int = -2
    list_compress_depth: int = 0
    hash_max_listpack_entries: int = 512
    hash_max_listpack_value: int = 64
    set_max_intset_entries: int = 512
    set_max_listpack_entries: int = 128
    set_max_listpack_value: int = 64
    zset_max_listpack_entries: int = 128
    zset_max_listpack_value: int = 64
    stream_node_max_bytes: int = 4096
    stream_node_max_entries: int = 100
    stream_idmp_duration: int = 100
    stream_idmp_maxsize: int = 100
    string_max_bytes: int = 512 << 20
    hll_sparse_max_bytes: int = 3000
    array_slice_size: int = 4096
    array_sparse_kmax: int = 10
    array_sparse_kmin: int = 5
    dump_compressed: bool = True
    dump_reader: int = 0

    list_entries: int = field(init=False, repr=False, compare=False)
    list_bytes: int = field(init=False, repr=False, compare=False)
    list_shrunk_entries: int = field(init=False, repr=False, compare=False)
    list_shrunk_bytes: int = field(init=False, repr=False, compare=False)
    stream_node_bytes: int = field(init=False, repr=False, compare=False)
    stream_node_entries: int = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        size = self.list_max_listpack_size
        entries = _UNLIMITED if size < 0 else max(size, 1)
        most_bytes = _SAFE_BYTES if size >= 0 else _NODE_BYTES[min(-size, len(_NODE_BYTES)) - 1]
        object.__setattr__(self, "list_entries", entries)
        object.__setattr__(self, "list_bytes", most_bytes)
        object.__setattr__(self, "list_shrunk_entries", entries // 2)
        object.__setattr__(self, "list_shrunk_bytes", most_bytes if size >= 0 else most_bytes // 2)
        node_bytes = min(self.stream_node_max_bytes or _STREAM_BYTES, _STREAM_BYTES)
        object.__setattr__(self, "stream_node_bytes", node_bytes)
        object.__setattr__(self, "stream_node_entries", self.stream_node_max_entries or _UNLIMITED)


DEFAULT = Limits()
