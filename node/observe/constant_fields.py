"""INFO fields for features that this server does not have because it works differently. Their value of 0 is
accurate, and tools that expect the fields find them. If you implement such a feature, remove its fields from
here.

The reasons are in docs/reference/info.md.
"""

from node.observe.info import Info

_FIELDS = {
    "memory": (
        "allocator_muzzy mem_replica_full_sync_buffer mem_clients_normal_unshared "
        "mem_overhead_db_hashtable_rehashing mem_replicas_repl_buffer"
    ),
    "persistence": "module_fork_in_progress module_fork_last_cow_size",
    "stats": (
        "slave_expires_tracked_keys dump_payload_sanitizations reply_buffer_shrinks reply_buffer_expands "
        "io_threaded_freed_objects io_threaded_accept_processed io_threaded_poll_processed"
    ),
    "replication": "replicas_waiting_psync",
}


def add_never(info: Info) -> None:
    """Appends the fields to their sections."""
    for section, names in _FIELDS.items():
        info.add(section, dict.fromkeys(names.split(), 0))
