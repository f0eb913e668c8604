"""The sections of INFO that need no service: those on the process, its clients and its keys."""

import operator
import os
import platform
import re
import sys
import zlib
from collections.abc import Callable
from functools import cache, partial
from typing import NamedTuple

from node.base.free_memory import container_bytes
from node.base.platform import IS_LINUX
from node.base.version import REDIS_VERSION, SHOAL_VERSION, VALKEY_VERSION
from node.client.table import ClientTable
from node.config import table as directives
from node.config.config import Config
from node.dataset.database import Database
from node.dataset.lazyfree import LazyFree
from node.observe.client_buffers import ClientBufferStats
from node.observe.commandstats import command_lines, percentile_lines
from node.observe.identity import Identity
from node.observe.info import Derived, Fields, If, Info, Item, Of, Size, Sources, only_if, total
from node.observe.memory import MemoryWatch
from node.observe.memory_figures import info_fields
from node.observe.stats import Stats
from node.observe.times import clock_fields, cpu_fields
from node.observe.totals import KeyspaceTotals
from node.registry.registry import CommandTable

_SYSTEM = os.uname()
_COMPILER = re.search(r"GCC ([0-9.]+)", platform.python_compiler())
_PROGRAM = {
    "redis_version": REDIS_VERSION,
    "server_name": "shoal",
    "valkey_version": VALKEY_VERSION,
    "valkey_release_stage": "ga",  # of that Valkey version
    "shoal_version": SHOAL_VERSION,
    "shoal_data_plane": "compiled",
    "redis_git_sha1": "00000000",
    "redis_git_dirty": 0,
}
_PLATFORM = {
    "os": f"{_SYSTEM.sysname} {_SYSTEM.release} {_SYSTEM.machine}",
    "arch_bits": 64 if sys.maxsize > 2**32 else 32,
    "monotonic_clock": "POSIX clock_gettime",
    "multiplexing_api": "epoll" if IS_LINUX else "poll",
    "atomicvar_api": "atomic-builtin",  # node.base.atomics
    "python_version": platform.python_version(),
    **({} if _COMPILER is None else {"gcc_version": _COMPILER[1]}),
}


class SectionSources(NamedTuple):
    """The sources of the sections. `backlog_bytes` returns the
    size of the replication backlog.
    """

    config: Config
    identity: Identity
    stats: Stats
    memory: MemoryWatch
    databases: list[Database]
    lazyfree: LazyFree
    table: CommandTable
    clients: ClientBufferStats
    client_table: ClientTable
    backlog_bytes: Callable[[], int]


def add_sections(info: Info, observed: SectionSources) -> None:
    """Registers all of these sections."""
    info.add("server", _server(observed.config, observed.identity))
    info.add("server", partial(clock_fields, observed.identity.started_s))
    info.add("server", _listening(observed.config))
    info.add("clients", _clients(observed), first=observed.clients.measure)
    info.add("memory", _memory(observed))
    info.add("memory", {"container_memory_limit": container_bytes() or 0})
    info.add("memory", _lazyfree(observed.lazyfree))
    totals = KeyspaceTotals(observed.databases)
    info.add("stats", _stats(observed.stats), first=observed.stats.sample)
    info.add("stats", _keys(totals), first=totals.add_up)
    info.add("cpu", cpu_fields)
    info.add("commandstats", lambda: command_lines(observed.table))
    info.add("errorstats", only_if(partial(_errorstats, observed.stats), Of(observed.stats, "errors")))
    info.add("latencystats", lambda: percentile_lines(observed.config, observed.table))
    info.add("cluster", {"cluster_enabled": observed.identity.mode == "cluster"})
    info.add("keyspace", totals.keyspace)


@cache
def build_id() -> str:
    """Distinguishes one build of the engine from another."""
    names = sorted(name for name in sys.modules if name.startswith("node.engine."))
    times = [os.stat(sys.modules[name].__file__ or "").st_mtime_ns for name in names]
    return f"{zlib.crc32(repr(times).encode()):08x}"


def _server(config: Config, identity: Identity) -> Sources:
    port = Item(config.values, directives.PORT)
    return {
        **_PROGRAM,
        "redis_build_id": build_id(),
        "redis_mode": identity.mode,
        "server_mode": identity.mode,  # Valkey's name for it
        **_PLATFORM,
        "process_id": os.getpid(),
        "process_supervised": Item(config.values, directives.SUPERVISED),
        "run_id": Of(identity, "run_id"),
        "tcp_port": If(port, port, Item(config.values, directives.TLS_PORT)),
        "hz": Item(config.values, directives.HZ),
        "configured_hz": Item(config.values, directives.HZ),
        "executable": sys.executable,
        "config_file": Of(config, "path"),
        "directives_without_effect": If(
            Size(config.without_effect), lambda: ",".join(sorted(config.without_effect)), ""
        ),
        "availability_zone": Item(config.values, directives.AVAILABILITY_ZONE),
    }


def _listening(config: Config) -> Derived:
    used = directives.BIND, directives.PORT, directives.UNIXSOCKET, directives.TLS_PORT
    return Derived(_listeners, *(Item(config.values, directive) for directive in used))


def _listeners(bind: tuple[str, ...], port: int, unix_path: str, tls_port: int) -> Fields:
    listeners = []
    addresses = "".join([f",bind={address}" for address in bind])
    if port:
        listeners.append(f"name=tcp{addresses},port={port}")
    if unix_path:
        listeners.append(f"name=unix,bind={unix_path}")
    if tls_port:
        listeners.append(f"name=tls{addresses},port={tls_port}")
    return [(f"listener{number}", listener) for number, listener in enumerate(listeners)]


def _clients(observed: SectionSources) -> Sources:
    clients, config = observed.clients, observed.config
    return {
        "connected_clients": Derived(operator.sub, Size(clients.by_id), Of(clients, "totals.replicas")),
        "maxclients": Item(config.values, directives.MAXCLIENTS),
        "client_recent_max_input_buffer": Of(clients, "totals.longest_input"),
        "client_recent_max_output_buffer": Of(clients, "totals.longest_output"),
        "blocked_clients": Of(observed.client_table, "blocked_count"),
        "clients_in_timeout_table": Of(observed.client_table, "deadline_count"),
        "active_clients": Of(clients, "totals.active"),
    }


def _memory(observed: SectionSources) -> Derived:
    config, watch = observed.config, observed.memory
    return Derived(
        info_fields,
        watch.estimate,  # first, since it updates the peak
        Of(watch, "beside_bytes"),
        Of(watch, "peak_bytes"),
        Of(watch, "peak_s"),
        observed.clients.measure,
        observed.backlog_bytes,
        Item(config.values, directives.MAXMEMORY),
        Item(config.values, directives.MAXMEMORY_POLICY),
    )


def _lazyfree(lazyfree: LazyFree) -> Sources:
    return {
        "lazyfree_pending_objects": Of(lazyfree, "pending"),
        "lazyfreed_objects": Of(lazyfree, "freed"),
    }


def _keys(totals: KeyspaceTotals) -> Sources:
    return {
        "keyspace_hits": Of(totals, "hits"),
        "keyspace_misses": Of(totals, "misses"),
        "expired_keys": Of(totals, "expired_keys"),
        "expired_subkeys": Of(totals, "expired_fields"),
        "expired_fields": Of(totals, "expired_fields"),  # Valkey's name for them
        "expired_stale_perc": Of(totals, "stale_percent"),
        "expired_keys_with_volatile_items_stale_perc": Of(totals, "stale_hashes_percent"),
    }


def _stats(stats: Stats) -> Sources:
    return {
        "total_connections_received": Of(stats, "connections_received"),
        "total_commands_processed": Of(stats, "commands_processed"),
        "instantaneous_ops_per_sec": Of(stats.command_rate, "whole"),
        "total_net_input_bytes": total(Of(stats, "input_bytes"), Of(stats, "replication_input_bytes")),
        "total_net_output_bytes": total(Of(stats, "output_bytes"), Of(stats, "replication_output_bytes")),
        "total_net_repl_input_bytes": Of(stats, "replication_input_bytes"),
        "total_net_repl_output_bytes": Of(stats, "replication_output_bytes"),
        "total_net_cluster_slot_import_bytes": Of(stats, "slot_import_bytes"),
        "total_net_cluster_slot_export_bytes": Of(stats, "slot_export_bytes"),
        "instantaneous_input_kbps": Of(stats.input_rate, "per_second", per=1024),
        "instantaneous_output_kbps": Of(stats.output_rate, "per_second", per=1024),
        "instantaneous_input_repl_kbps": Of(stats.replication_input_rate, "per_second", per=1024),
        "instantaneous_output_repl_kbps": Of(stats.replication_output_rate, "per_second", per=1024),
        "rejected_connections": Of(stats, "connections_rejected"),
        "sync_full": Of(stats, "sync_full"),
        "sync_partial_ok": Of(stats, "sync_partial_ok"),
        "sync_partial_err": Of(stats, "sync_partial_err"),
        "expired_subkeys_active": Of(stats, "expired_fields_actively"),
        "expired_keys_active": Of(stats, "expired_actively"),
        "expired_time_cap_reached_count": Of(stats, "expire_cycles_cut"),
        "expire_cycle_cpu_milliseconds": Of(stats, "expire_cycles_ns", per=1_000_000),
        "evicted_keys": Of(stats, "evicted_keys"),
        "evicted_clients": Of(stats, "evicted_clients"),
        "unexpected_error_replies": Of(stats, "unexpected_error_replies"),
        "internal_errors": Of(stats, "internal_errors"),
        "total_error_replies": Of(stats, "error_replies"),
        "total_reads_processed": Of(stats, "reads_processed"),
        "total_writes_processed": Of(stats, "writes_processed"),
        "client_query_buffer_limit_disconnections": Of(stats, "query_buffer_disconnections"),
        "client_output_buffer_limit_disconnections": Of(stats, "output_buffer_disconnections"),
        "eventloop_cycles": Of(stats, "turns"),
        "eventloop_duration_sum": Of(stats, "turns_ns", per=1000),
        "eventloop_duration_cmd_sum": Of(stats, "commands_ns", per=1000),
        "instantaneous_eventloop_cycles_per_sec": Of(stats.turn_rate, "whole"),
        "instantaneous_eventloop_duration_usec": Derived(
            lambda time_ns, turns: round(time_ns / 1000 / max(1, turns)),
            Of(stats.turn_time_rate, "per_second"),
            Of(stats.turn_rate, "per_second"),
        ),
        "eventloop_cycles_with_clients_processing": Of(stats, "serving_turns"),
        "total_client_processing_events": Of(stats, "batches"),
        "avg_pipeline_length_sum": Of(stats, "requests"),
        "avg_pipeline_length_cnt": Of(stats, "batches"),
        "avg_pipeline_length": lambda: stats.requests / (stats.batches or 1),
    }


def _errorstats(stats: Stats) -> Fields:
    return [
        (f"errorstat_{code.decode('utf-8', 'backslashreplace')}", f"count={count}")
        for code, count in sorted(stats.errors.items())
    ]
