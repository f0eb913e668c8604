"""The figures of INFO, SLOWLOG and LATENCY as Prometheus metrics.

Names and labels follow redis_exporter, so the many dashboards built for it work here. A figure that INFO
lacks has no metric. Everything is collected on request, so metrics cost nothing unless they are fetched.

Source: https://github.com/oliver006/redis_exporter (names), https://prometheus.io/docs/practices/naming/
"""

from collections.abc import Callable, Iterator, Mapping

from node.observe.commandlog import CommandLog
from node.observe.exposition import counter, counters, gauge, gauges, labels
from node.observe.info import Info
from node.observe.latency import LatencyMonitor
from node.registry.registry import CommandTable

PREFIX = "redis_"
MY_SLOTS = "cluster_my_slots"
_SECTIONS = ("server", "clients", "memory", "persistence", "stats", "replication", "cpu", "cluster", "tls")

_GAUGES = {
    "uptime_in_seconds": "uptime_in_seconds",
    "process_id": "process_id",
    "connected_clients": "connected_clients",
    "blocked_clients": "blocked_clients",
    "tracking_clients": "tracking_clients",
    "maxclients": "max_clients",
    "client_recent_max_output_buffer": "client_recent_max_output_buffer_bytes",
    "client_recent_max_input_buffer": "client_recent_max_input_buffer_bytes",
    "used_memory": "memory_used_bytes",
    "used_memory_rss": "memory_used_rss_bytes",
    "used_memory_peak": "memory_used_peak_bytes",
    "used_memory_overhead": "memory_used_overhead_bytes",
    "used_memory_startup": "memory_used_startup_bytes",
    "used_memory_dataset": "memory_used_dataset_bytes",
    "maxmemory": "memory_max_bytes",
    "total_system_memory": "total_system_memory_bytes",
    "mem_fragmentation_ratio": "mem_fragmentation_ratio",
    "mem_fragmentation_bytes": "mem_fragmentation_bytes",
    "mem_clients_slaves": "mem_clients_slaves",
    "mem_clients_normal": "mem_clients_normal",
    "lazyfree_pending_objects": "lazyfree_pending_objects",
    "expired_time_cap_reached_count": "expired_time_cap_reached_total",
    "loading": "loading_dump_file",
    "rdb_changes_since_last_save": "rdb_changes_since_last_save",
    "rdb_bgsave_in_progress": "rdb_bgsave_in_progress",
    "rdb_last_save_time": "rdb_last_save_timestamp_seconds",
    "rdb_last_bgsave_status": "rdb_last_bgsave_status",
    "rdb_last_bgsave_time_sec": "rdb_last_bgsave_duration_sec",
    "rdb_current_bgsave_time_sec": "rdb_current_bgsave_duration_sec",
    "rdb_last_cow_size": "rdb_last_cow_size_bytes",
    "last_backup_time": "last_backup_timestamp_seconds",
    "last_backup_max_age": "last_backup_max_age_seconds",
    "archive_lag_seconds": "archive_lag_seconds",
    "aof_enabled": "aof_enabled",
    "aof_rewrite_in_progress": "aof_rewrite_in_progress",
    "aof_rewrite_scheduled": "aof_rewrite_scheduled",
    "aof_last_rewrite_time_sec": "aof_last_rewrite_duration_sec",
    "aof_current_size": "aof_current_size_bytes",
    "aof_base_size": "aof_base_size_bytes",
    "aof_delayed_fsync": "aof_delayed_fsync",
    "aof_last_bgrewrite_status": "aof_last_bgrewrite_status",
    "aof_last_write_status": "aof_last_write_status",
    "pubsub_channels": "pubsub_channels",
    "pubsub_patterns": "pubsub_patterns",
    "latest_fork_usec": "latest_fork_usec",
    "instantaneous_ops_per_sec": "instantaneous_ops_per_sec",
    "connected_slaves": "connected_slaves",
    "repl_backlog_size": "replication_backlog_bytes",
    "repl_backlog_active": "repl_backlog_is_active",
    "repl_backlog_first_byte_offset": "repl_backlog_first_byte_offset",
    "repl_backlog_histlen": "repl_backlog_history_bytes",
    "master_repl_offset": "master_repl_offset",
    "second_repl_offset": "second_repl_offset",
    "slave_repl_offset": "slave_repl_offset",
    "slave_priority": "slave_priority",
    "sync_full": "replica_resyncs_full",
    "sync_partial_ok": "replica_partial_resync_accepted",
    "sync_partial_err": "replica_partial_resync_denied",
    "cluster_enabled": "cluster_enabled",
    "unexpected_error_replies": "unexpected_error_replies",
    "internal_errors": "internal_errors_total",
}
_CLUSTER = (
    "state", "slots_assigned", "slots_ok", "slots_pfail", "slots_fail", "known_nodes", "size",
    "current_epoch", "my_epoch",
)  # fmt: skip
"""Fields of CLUSTER INFO, exported under the same names."""
_COUNTERS = {
    "total_connections_received": "connections_received",
    "total_commands_processed": "commands_processed",
    "rejected_connections": "rejected_connections",
    "total_net_input_bytes": "net_input_bytes",
    "total_net_output_bytes": "net_output_bytes",
    "expired_keys": "expired_keys",
    "evicted_keys": "evicted_keys",
    "keyspace_hits": "keyspace_hits",
    "keyspace_misses": "keyspace_misses",
    "used_cpu_sys": "cpu_sys_seconds",
    "used_cpu_user": "cpu_user_seconds",
    "used_cpu_sys_children": "cpu_sys_children_seconds",
    "used_cpu_user_children": "cpu_user_children_seconds",
}
"""`_total` is added to their names."""

_WORDS = {"ok": "1", "up": "1", "err": "0", "down": "0", "fail": "0"}
_INSTANCE = ("role", "redis_version", "redis_mode", "os", "maxmemory_policy", "tcp_port", "run_id")


class NodeMetrics:
    """Collects the metrics of one node. `cluster` returns CLUSTER INFO's fields and MY_SLOTS, or nothing."""

    def __init__(
        self,
        info: Info,
        table: CommandTable,
        logs: CommandLog,
        latency: LatencyMonitor,
        *,
        cluster: Callable[[], Mapping[str, str]],
        protected_databases: Callable[[], frozenset[int]],
    ) -> None:
        self._protected_databases = protected_databases
        self._info = info
        self._cluster = cluster
        self._table = table
        self._logs = logs
        self._latency = latency

    def pieces(self) -> Iterator[str]:
        """The page in pieces, so that clients can be served in between."""
        fields: dict[str, object] = {}
        for section in _SECTIONS:
            fields.update(self._info.fields(section))
            yield ""
        yield gauge(PREFIX + "up", "The node answers.", 1)
        for names, write in ((_GAUGES, gauge), (_COUNTERS, counter)):
            known = [(name, metric) for name, metric in names.items() if name in fields]
            yield "".join([write(PREFIX + m, f"INFO's {n}.", _number(fields[n])) for n, m in known])
        about = labels(**{name: fields[name] for name in _INSTANCE})
        yield gauges(PREFIX + "instance_info", "About the node.", [(about, 1)])
        if reported := self._cluster():
            for name in _CLUSTER:
                field = f"cluster_{name}"
                yield gauge(PREFIX + field, f"CLUSTER INFO's {field}.", _number(reported[field]))
            yield gauge(PREFIX + MY_SLOTS, "The slots that this node owns.", _number(reported[MY_SLOTS]))
        yield from self._commands()
        yield from self._databases()
        yield from _replication(fields)
        yield _certificates(fields)
        yield from self._slow()

    def _commands(self) -> Iterator[str]:
        called = self._table.called()
        titles = [labels(cmd=each.title.decode()) for each in called]
        yield ""
        figures: dict[str, Callable[..., float]] = {
            "commands": lambda each: each.counts.calls,
            "commands_duration_seconds": lambda each: each.counts.total_ns / 1e9,
            "commands_rejected_calls": lambda each: each.counts.rejected,
            "commands_failed_calls": lambda each: each.counts.failed,
        }
        for name, figure in figures.items():
            values = list(zip(titles, map(figure, called), strict=True))
            yield counters(PREFIX + name, "INFO commandstats.", values)
        errors = [
            (labels(err=name.removeprefix("errorstat_")), _part(count, "count"))
            for name, count in self._info.fields("errorstats")
        ]
        yield counters(PREFIX + "errors", "INFO errorstats.", errors)

    def _databases(self) -> Iterator[str]:
        keyspace = dict(self._info.fields("keyspace"))
        rows = [(labels(db=db), fields) for db, fields in keyspace.items()]
        keys = {db: int(_part(fields, "keys")) for db, fields in keyspace.items()}
        protected = sum(keys.get(f"db{number}", 0) for number in self._protected_databases())
        yield gauge(PREFIX + "protected_keys", "Keys in maxmemory-protected-databases.", protected)
        yield gauge(PREFIX + "unprotected_keys", "Keys in other databases.", sum(keys.values()) - protected)
        for metric, part, scale in (
            ("db_keys", "keys", 1),
            ("db_keys_expiring", "expires", 1),
            ("db_avg_ttl_seconds", "avg_ttl", 1000),
        ):
            values = [(db, float(_part(fields, part)) / scale) for db, fields in rows]
            yield gauges(PREFIX + metric, "INFO keyspace.", values)

    def _slow(self) -> Iterator[str]:
        log = self._logs.slow
        yield gauge(PREFIX + "slowlog_length", "Number of SLOWLOG entries.", len(log))
        last = log.latest(1)
        last_id, took_us = (last[0].id, last[0].cost) if last else (0, 0)
        yield gauge(PREFIX + "slowlog_last_id", "ID of the newest SLOWLOG entry.", last_id)
        yield gauge(
            PREFIX + "last_slow_execution_duration_seconds",
            "Duration of the newest SLOWLOG entry.",
            took_us / 1e6,
        )
        latest = [
            (labels(event_name=name.decode()), event.spikes[-1])
            for name, event in self._latency.events.items()
        ]
        when = [(name, spike.at_s) for name, spike in latest]
        took = [(name, spike.took_ms / 1000) for name, spike in latest]
        yield gauges(PREFIX + "latency_spike_last", "LATENCY LATEST.", when)
        yield gauges(PREFIX + "latency_spike_duration_seconds", "LATENCY LATEST.", took)


def _replication(fields: Mapping[str, object]) -> Iterator[str]:
    replicas = [
        str(reported) for name, reported in fields.items() if name.startswith("slave") and name[5:].isdigit()
    ]
    named = [
        (labels(**{f"slave_{part}": _part(reported, part) for part in ("ip", "port", "state")}), reported)
        for reported in replicas
    ]
    for metric, part in (("connected_slave_lag_seconds", "lag"), ("connected_slave_offset_bytes", "offset")):
        yield gauges(
            PREFIX + metric, "INFO replication.", [(who, _part(reported, part)) for who, reported in named]
        )
    if "master_host" not in fields:
        return
    primary = labels(master_host=fields["master_host"], master_port=fields["master_port"])
    for name, metric in (
        ("master_link_status", "master_link_up"),
        ("master_last_io_seconds_ago", "master_last_io_seconds_ago"),
        ("master_sync_in_progress", "master_sync_in_progress"),
    ):
        yield gauges(PREFIX + metric, "INFO replication.", [(primary, _number(fields[name]))])


def _certificates(fields: Mapping[str, object]) -> str:
    left = [
        (labels(cert=name), _number(fields[f"tls_{name}_cert_expires_in_seconds"]))
        for name in ("server", "client", "ca")
        if fields[f"tls_{name}_cert_serial"] != "none"
    ]
    return gauges(PREFIX + "tls_cert_expires_in_seconds", "INFO tls.", left)


def _number(value: object) -> str:
    if isinstance(value, bool):
        return str(int(value))
    text = str(value)
    return _WORDS.get(text, text)


def _part(fields: object, name: str) -> str:
    """The value of `name` in `a=1,b=2`."""
    return dict(pair.split("=", 1) for pair in str(fields).split(","))[name]
