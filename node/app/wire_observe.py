"""Wires up a node's observability: INFO's fields, metrics, monitors, and LATENCY events."""

import os
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from node.app.services import Services
from node.app.wire_aof import aof_fields, aof_is_on, running_aof_fields
from node.app.wire_workers import add_threads_info
from node.config import table as directives
from node.config.config import Config
from node.config.mode import keeps_writes
from node.observe.constant_fields import add_never
from node.observe.info import Derived, Fields, If, Info, Item, Of, Provider, Size, Sources, only_if
from node.observe.metrics import MY_SLOTS, NodeMetrics
from node.observe.pause_info import PauseInfo
from node.observe.proxy_figures import ProxyFigures
from node.observe.sections import SectionSources, add_sections
from node.replication.info import add_replication

if TYPE_CHECKING:
    from node.cluster.service import Cluster
    from node.slot_migration.service import Migrations


def wire_observers(services: Services) -> Callable[[], Iterator[str]]:
    """Wires the observers; returns the function that generates the metrics page."""
    services.timing.on_slow += [services.command_log.hear_slow, services.latency.hear]
    services.cron.every_second += [services.memory.sample, services.tls.every_second]
    services.cron.on_expired.append(lambda took_ms: services.latency.add(b"expire-cycle", took_ms))
    services.forks.on_fork.append(lambda took_ms: services.latency.add(b"fork", took_ms))
    services.clients.on_removed.append(services.monitors.remove)
    _add_info(services)
    _count_by_slot(services)
    return NodeMetrics(
        services.info,
        services.table,
        services.command_log,
        services.latency,
        cluster=lambda: _cluster_metrics(services),
        protected_databases=lambda: services.config[directives.MAXMEMORY_PROTECTED_DATABASES],
    ).pieces


def _cluster_metrics(services: Services) -> dict[str, str]:
    if services.cluster is None:
        return {}
    return _cluster_info(services) | {MY_SLOTS: str(len(services.cluster.core.state.me.slots))}


def _cluster_info(services: Services) -> dict[str, str]:
    """The fields of CLUSTER INFO; empty outside a cluster."""
    return {} if services.cluster is None else services.cluster_access.replies.info_fields()


def _add_info(services: Services) -> None:
    """Registers the sources of INFO's fields, in Redis's order."""
    info = services.info
    clients = services.client_buffers
    services.cron.every_round.append(clients.step)
    services.cron.due_in_s.append(clients.due_in_s)
    backlog = Of(services.replication.stream, "backlog")
    protected = Item(services.config.values, directives.MAXMEMORY_PROTECTED_DATABASES)
    observed = SectionSources(
        config=services.config,
        identity=services.identity,
        stats=services.stats,
        memory=services.memory,
        databases=services.databases,
        lazyfree=services.lazyfree,
        table=services.table,
        clients=clients,
        client_table=services.clients,
        backlog_bytes=Size(If(backlog, backlog, ())),
    )
    add_sections(info, observed)
    info.add("server", {"clients_hz": Derived(lambda ms: 1000 // ms, Of(services.cron, "round_ms"))})
    info.add("clients", PauseInfo(services.clients, services.clock).fields())
    info.add(
        "clients",
        {
            "watching_clients": services.watches.count_watching,
            "total_watched_keys": services.watches.count_keys,
        },
    )
    info.add("clients", services.tracking.info_clients())
    info.add("clients", services.pubsub.info_clients())
    info.add(
        "clients",
        {
            "total_blocking_keys": services.blocking.count_keys,
            "total_blocking_keys_on_nokey": services.blocking.count_keys_of_groups,
        },
    )
    info.add("memory", {"active_defrag_running": Of(services.defrag, "cpu_percent")})
    info.add("memory", services.scripting.info_memory())
    info.add("memory", services.eviction.info_memory())
    info.add("memory", only_if(services.eviction.info_protection, protected))
    info.add("memory", services.eviction.info_allowance())
    info.add("memory", only_if(services.eviction.info_indexes, Of(services.search, "indexes")))
    info.add("memory", {"mem_aof_buffer": Of(services.aof, "writer.buffer_bytes")})
    info.add("memory", services.compression.info_memory)
    info.add("persistence", services.loading.info())
    info.add("persistence", services.loading.info_progress())
    info.add("persistence", services.saving.info_current())
    info.add("persistence", services.saving.info())
    info.add("persistence", services.reload.info())
    info.add("persistence", _data_versions(services))
    info.add("persistence", _mode_info(services))
    info.add("persistence", aof_fields(services.aof))
    info.add("persistence", running_aof_fields(services.aof))
    info.add("stats", services.pubsub.info_stats())
    info.add("stats", services.forks.info())
    info.add("stats", services.tracking.info_stats())
    info.add("stats", services.acl.info())
    info.add("stats", services.command_log.info())
    info.add("stats", services.scripting.info_stats())
    info.add("stats", services.eviction.info_stats())
    info.add("stats", services.defrag.info_stats())
    info.add("stats", {"migrate_cached_sockets": Of(services.moving.targets, "count")})
    add_replication(info, services.replication, services.config, services.clock)
    if services.proxy is not None:
        info.add("stats", services.proxy.info())
        has_transactions = Of(services.proxy, "has_transactions")
        info.add("cluster", {"cluster_proxy_transactions": If(has_transactions, 1, None)})
    if services.cluster is not None:
        info.add("stats", {"one_shard_requests": Of(services.context.policy, "one_shard_requests")})
    info.add("modules", services.modules.info())
    info.add("search", only_if(services.search.info, Of(services.search, "indexes")))
    info.add("hotkeys", only_if(services.hot_keys.info, Of(services.hot_keys, "last")))
    info.add("tls", services.tls.info)
    info.add("keysizes", services.key_sizes.fields)
    info.add("cluster_info", lambda: _cluster_info(services).items())
    info.add("scriptingengines", lambda: _engines(services.scripting.memory_bytes()))
    add_threads_info(info, services)
    info.add("cluster", _proxy_info(services.config))
    _add_cluster_info(info, services.cluster, services.migrations)
    if services.commit is not None:
        info.add("stats", services.commit.info_stats())
        info.add("cluster", services.commit.info_undecided())
    add_never(info)
    if services.cluster is not None:
        share = ProxyFigures(services.identity, services.stats, services.table, services.clients)
        share.add_sections(info)
        services.cron.every_second.append(share.sample)
    if (sentinels := services.sentinels) is not None:
        info.add("sentinel", sentinels.info)
        info.restrict_to("server", "clients", "stats", "cpu", "sentinel")


def _data_versions(services: Services) -> Sources:
    aof, saving = services.aof, services.saving
    of_snapshot = Derived(lambda _changes: str(saving.version), Of(services.changes, "total"))
    return {
        "data_version": If(aof_is_on(aof), lambda: str(aof.version), of_snapshot),
        "loaded_data_version": Derived(str, Of(services, "loaded_version")),
    }


def _mode_info(services: Services) -> Provider:
    config, cluster, replication = services.config, services.cluster, services.replication

    def fields() -> Iterator[tuple[str, object]]:
        is_replicated = not replication.is_primary or bool(replication.primary.replicas.all)
        may_fail_over = is_replicated if cluster is None else cluster.core.elects_any_replica
        counts_as_copy = replication.is_primary or (cluster is not None and cluster.core.is_in_sync)
        may_lose = may_fail_over or (services.aof.is_starting and counts_as_copy)
        yield "durability_mode", "durable" if keeps_writes(config) and not may_lose else "cache"
        with suppress(OSError):
            disk = os.statvfs(config[directives.DIR])
            yield "disk_total_bytes", disk.f_blocks * disk.f_frsize
            yield "disk_free_bytes", disk.f_bavail * disk.f_frsize

    return fields


def _proxy_info(config: Config) -> Sources:
    """Fields of INFO, if they are set: the proxy port's settings, and where requests may combine any keys."""
    port = Item(config.values, directives.CLUSTER_PROXY_PORT)
    tls_port = Item(config.values, directives.CLUSTER_PROXY_TLS_PORT)
    is_unsharded = Item(config.values, directives.CLUSTER_UNSHARDED_DATABASES)
    return {
        "cluster_proxy_port": If(port, port, None),
        "cluster_proxy_tls_port": If(tls_port, tls_port, None),
        "cluster_unsharded_databases": If(is_unsharded, config[directives.DATABASES] - 1, None),
        "cluster_one_shard": If(Item(config.values, directives.CLUSTER_ONE_SHARD), 1, None),
    }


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
    from node.cluster.views import backup_info, copies_info, member_links, voters_info

    exported, imported = migrations.source.info_memory(), migrations.target.info_memory()
    info.add("clients", {"cluster_connections": Size(partial(member_links, cluster))})
    info.add(
        "memory",
        {
            "mem_cluster_links": cluster.bus.unsent_bytes,
            "mem_cluster_slot_migration_output_buffer": exported,
            "mem_cluster_slot_migration_input_buffer": imported,
            "mem_cluster_slot_migration_input_buffer_peak": Of(migrations.target, "longest_changes_bytes"),
            "mem_cluster_slot_import": imported,  # Valkey's names for them
            "mem_cluster_slot_export": exported,
        },
    )
    info.add(
        "persistence", {"slot_migration_fork_in_progress": Of(migrations.source.snapshotter, "is_running")}
    )
    info.add("stats", migrations.info())
    info.add("cluster", voters_info(cluster))
    copies = Of(cluster.core.copies, "original"), Of(cluster.core.copies, "sightings")
    info.add("cluster", only_if(lambda: copies_info(cluster), *copies))
    backups = Of(cluster.core, "state.last_backup"), Of(cluster.core, "state.archived_until_ms")
    info.add("persistence", only_if(lambda: backup_info(cluster), *backups))


def _count_by_slot(services: Services) -> None:
    """Keeps per-slot counters while cluster-slot-stats-enabled is on."""
    if services.cluster is None:
        return
    services.config.on_change(directives.CLUSTER_SLOT_STATS_ENABLED, services.slot_counters.enable)
    services.slot_counters.enable(services.config[directives.CLUSTER_SLOT_STATS_ENABLED])
