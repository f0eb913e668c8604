"""Wires up a node's observability: INFO's fields, metrics, monitors, and LATENCY events."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

from node.app.parts import Parts
from node.app.wire_aof import aof_fields, running_aof_fields
from node.app.wire_workers import add_threads_info
from node.cluster.views import backup_info, copies_info, member_links, proxy_info
from node.cluster.views import info_lines as cluster_lines
from node.config import table as directives
from node.observe.constant_fields import add_never
from node.observe.info import Derived, Fields, If, Info, Of
from node.observe.metrics import NodeMetrics
from node.observe.pause_info import PauseInfo
from node.observe.proxy_figures import Share
from node.observe.sections import Observed, add_sections
from node.replication.info import add_replication

if TYPE_CHECKING:
    from node.cluster.service import Cluster
    from node.slot_migration.service import Migrations


def observe(parts: Parts) -> Callable[[], Iterator[str]]:
    """Wires the observers; returns the function that generates the metrics page."""
    parts.timing.on_slow += [parts.command_log.hear_slow, parts.latency.hear]
    parts.cron.every_second += [parts.memory.sample, parts.tls.every_second]
    parts.cron.on_expired.append(lambda took_ms: parts.latency.add(b"expire-cycle", took_ms))
    parts.forks.on_fork.append(lambda took_ms: parts.latency.add(b"fork", took_ms))
    parts.clients.on_removed.append(parts.monitors.remove)
    _add_info(parts)
    _count_by_slot(parts)
    return NodeMetrics(
        parts.info, parts.table, parts.command_log, parts.latency, lambda: _cluster_info(parts)
    ).pieces


def _cluster_info(parts: Parts) -> dict[str, str]:
    """The fields of CLUSTER INFO; empty outside a cluster."""
    lines = cluster_lines(parts.cluster) if parts.cluster is not None else []
    return dict(line.split(":", 1) for line in lines)


def _add_info(parts: Parts) -> None:
    """Registers the sources of INFO's fields, in Redis's order."""
    info = parts.info
    clients = parts.clients_survey
    parts.cron.every_round.append(clients.step)
    parts.cron.due_in_s.append(clients.due_in_s)
    backlog = Of(parts.replication.stream, "backlog")
    observed = Observed(
        parts.config,
        parts.identity,
        parts.stats,
        parts.memory,
        parts.databases,
        parts.lazyfree,
        parts.table,
        clients,
        parts.clients,
        If(backlog, lambda: len(backlog()), 0),
    )
    add_sections(info, observed)
    info.add("server", {"clients_hz": Derived(lambda ms: 1000 // ms, Of(parts.cron, "round_ms"))})
    info.add("clients", PauseInfo(parts.clients, parts.clock).fields())
    info.add(
        "clients",
        {"watching_clients": parts.watches.count_watching, "total_watched_keys": parts.watches.count_keys},
    )
    info.add("clients", parts.tracking.info_clients())
    info.add("clients", parts.pubsub.info_clients())
    info.add(
        "clients",
        {
            "total_blocking_keys": parts.blocking.count_keys,
            "total_blocking_keys_on_nokey": parts.blocking.count_keys_of_groups,
        },
    )
    info.add("memory", {"active_defrag_running": Of(parts.defrag, "cpu_percent")})
    info.add("memory", parts.scripting.info_memory())
    info.add("memory", parts.eviction.info_memory())
    info.add("memory", {"mem_aof_buffer": Of(parts.aof, "writer.buffer_bytes")})
    info.add("persistence", parts.loading.info())
    info.add("persistence", parts.loading.status)
    info.add("persistence", parts.saving.info_child())
    info.add("persistence", parts.saving.info())
    info.add("persistence", parts.reload.info())
    info.add("persistence", aof_fields(parts.aof))
    info.add("persistence", running_aof_fields(parts.aof))
    info.add("stats", parts.pubsub.info_stats())
    info.add("stats", parts.forks.info())
    info.add("stats", parts.tracking.info_stats())
    info.add("stats", parts.acl.info())
    info.add("stats", parts.command_log.info())
    info.add("stats", parts.scripting.info_stats())
    info.add("stats", parts.eviction.info_stats())
    info.add("stats", parts.defrag.info_stats())
    info.add("stats", {"migrate_cached_sockets": Of(parts.moving.targets, "count")})
    add_replication(info, parts.replication, parts.config, parts.clock)
    if parts.proxy is not None:
        info.add("stats", parts.proxy.info())
    info.add("modules", parts.modules.info())
    info.add("search", If(Of(parts.search, "indexes"), parts.search.info, ()))
    info.add("hotkeys", If(Of(parts.hot_keys, "last"), parts.hot_keys.info, ()))
    info.add("tls", parts.tls.info)
    info.add("keysizes", parts.key_sizes.fields)
    info.add("cluster_info", lambda: _cluster_info(parts).items())
    info.add("scriptingengines", lambda: _engines(parts.scripting.memory_bytes()))
    add_threads_info(info, parts)
    info.add("cluster", lambda: proxy_info(parts.config))
    _add_cluster_info(info, parts.cluster, parts.migrations)
    add_never(info)
    if parts.cluster is not None:
        share = Share(parts.identity, parts.stats, parts.table, parts.clients)
        share.add_sections(info)
        parts.cron.every_second.append(share.sample)
    if (sentinels := parts.sentinels) is not None:
        info.add("sentinel", sentinels.info)
        info.restrict_to("server", "clients", "stats", "cpu", "sentinel")


def _engines(used_bytes: int) -> Fields:
    """Lua is the only engine and is built in, so there is no ABI version and no memory overhead."""
    return [
        ("engines_count", 1),
        ("engines_total_used_memory", used_bytes),
        ("engines_total_memory_overhead", 0),
        ("engine_0", f"name=LUA,module=built-in,abi_version=0,used_memory={used_bytes},memory_overhead=0"),
    ]


def _add_cluster_info(info: Info, cluster: Cluster | None, migrations: Migrations | None) -> None:
    if cluster is None or migrations is None:
        info.add("clients", {"cluster_connections": 0})
        info.add(
            "memory",
            {
                "mem_cluster_links": 0,
                "mem_cluster_slot_migration_output_buffer": 0,
                "mem_cluster_slot_migration_input_buffer": 0,
                "mem_cluster_slot_migration_input_buffer_peak": 0,
                "mem_cluster_slot_import": 0,
                "mem_cluster_slot_export": 0,
            },
        )
        info.add("persistence", {"slot_migration_fork_in_progress": 0})
        return
    info.add("clients", {"cluster_connections": lambda: len(member_links(cluster))})
    info.add(
        "memory",
        {
            "mem_cluster_links": cluster.bus.unsent_bytes,
            "mem_cluster_slot_migration_output_buffer": migrations.source.unsent_bytes,
            "mem_cluster_slot_migration_input_buffer": migrations.target.changes_bytes,
            "mem_cluster_slot_migration_input_buffer_peak": Of(migrations.target, "longest_changes_bytes"),
            "mem_cluster_slot_import": migrations.target.changes_bytes,  # Valkey's names for them
            "mem_cluster_slot_export": migrations.source.unsent_bytes,
        },
    )
    info.add(
        "persistence", {"slot_migration_fork_in_progress": Of(migrations.source.snapshotter, "has_child")}
    )
    info.add("stats", migrations.info())
    info.add("cluster", lambda: copies_info(cluster))
    info.add("persistence", lambda: backup_info(cluster))


def _count_by_slot(parts: Parts) -> None:
    """Keeps per-slot counters while cluster-slot-stats-enabled is on."""
    if parts.cluster is None:
        return
    parts.config.on_change(directives.CLUSTER_SLOT_STATS_ENABLED, parts.slot_counters.enable)
    parts.slot_counters.enable(parts.config[directives.CLUSTER_SLOT_STATS_ENABLED])
