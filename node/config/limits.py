"""Limits derived from several directives: the compact-encoding thresholds of collections, in the form that
values use, and the output buffer limit of replicas.
"""

from typing import Any

from node.base.integers import INT64_MAX
from node.base.size_limits import Limits
from node.config import table
from node.config.config import Config
from node.config.directive import ConfigError, Directive
from node.config.special_kinds import BufferLimit
from node.formats.rdb.primitives import RdbDialect

COLLECTION_LIMITS: tuple[Directive[Any], ...] = (
    table.LIST_MAX_LISTPACK_SIZE,
    table.LIST_COMPRESS_DEPTH,
    table.HASH_MAX_LISTPACK_ENTRIES,
    table.HASH_MAX_LISTPACK_VALUE,
    table.SET_MAX_INTSET_ENTRIES,
    table.SET_MAX_LISTPACK_ENTRIES,
    table.SET_MAX_LISTPACK_VALUE,
    table.ZSET_MAX_LISTPACK_ENTRIES,
    table.ZSET_MAX_LISTPACK_VALUE,
    table.STREAM_NODE_MAX_BYTES,
    table.STREAM_NODE_MAX_ENTRIES,
    table.STREAM_IDMP_DURATION,
    table.STREAM_IDMP_MAXSIZE,
    table.PROTO_MAX_BULK_LEN,
    table.HLL_SPARSE_MAX_BYTES,
    table.ARRAY_SLICE_SIZE,
    table.ARRAY_SPARSE_KMAX,
    table.ARRAY_SPARSE_KMIN,
    table.RDBCOMPRESSION,
    table.RDB_FIELD_EXPIRY,
)


def limits_of(config: Config) -> Limits:
    """A snapshot of the limits in `config`; a change to a directive needs a new one."""
    return Limits(
        list_max_listpack_size=config[table.LIST_MAX_LISTPACK_SIZE],
        list_compress_depth=config[table.LIST_COMPRESS_DEPTH],
        hash_max_listpack_entries=config[table.HASH_MAX_LISTPACK_ENTRIES],
        hash_max_listpack_value=config[table.HASH_MAX_LISTPACK_VALUE],
        set_max_intset_entries=config[table.SET_MAX_INTSET_ENTRIES],
        set_max_listpack_entries=config[table.SET_MAX_LISTPACK_ENTRIES],
        set_max_listpack_value=config[table.SET_MAX_LISTPACK_VALUE],
        zset_max_listpack_entries=config[table.ZSET_MAX_LISTPACK_ENTRIES],
        zset_max_listpack_value=config[table.ZSET_MAX_LISTPACK_VALUE],
        stream_node_max_bytes=config[table.STREAM_NODE_MAX_BYTES],
        stream_node_max_entries=config[table.STREAM_NODE_MAX_ENTRIES],
        stream_idmp_duration=config[table.STREAM_IDMP_DURATION],
        stream_idmp_maxsize=config[table.STREAM_IDMP_MAXSIZE],
        string_max_bytes=config[table.PROTO_MAX_BULK_LEN],
        hll_sparse_max_bytes=config[table.HLL_SPARSE_MAX_BYTES],
        array_slice_size=config[table.ARRAY_SLICE_SIZE],
        array_sparse_kmax=config[table.ARRAY_SPARSE_KMAX],
        array_sparse_kmin=config[table.ARRAY_SPARSE_KMIN],
        dump_compressed=config[table.RDBCOMPRESSION],
        dump_reader=RdbDialect(config[table.RDB_FIELD_EXPIRY]).reader,
    )


def check_sparse_slices(config: Config) -> None:
    """Makes CONFIG SET refuse array thresholds that would flip a slice between sparse and dense."""

    def fits() -> bool:
        most = config[table.ARRAY_SPARSE_KMAX]
        return not most or config[table.ARRAY_SPARSE_KMIN] < most

    def check_most(_: int) -> None:
        if not fits():
            raise ConfigError("array-sparse-kmax must be greater than array-sparse-kmin when non-zero")

    def check_least(_: int) -> None:
        if not fits():
            raise ConfigError("array-sparse-kmin must be less than array-sparse-kmax")

    config.on_change(table.ARRAY_SPARSE_KMAX, check_most)
    config.on_change(table.ARRAY_SPARSE_KMIN, check_least)


def replica_output_limit(config: Config) -> BufferLimit:
    """client-output-buffer-limit for replicas. A hard limit below the backlog size is raised to that size,
    because a reconnecting replica may be sent the whole backlog at once.
    """
    limit = config[table.CLIENT_OUTPUT_BUFFER_LIMIT].replica
    backlog_bytes = config[table.REPL_BACKLOG_SIZE]
    if not 0 < limit.hard_bytes < backlog_bytes:
        return limit
    return limit._replace(hard_bytes=backlog_bytes)


def argument_limit(config: Config) -> int:
    """The longest argument of an ordinary client. INT64_MAX would lift its query buffer limit too."""
    return min(config[table.PROTO_MAX_BULK_LEN], INT64_MAX - 1)
