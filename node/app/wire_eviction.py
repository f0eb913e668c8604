"""Wires up eviction: when keys may be evicted, and which memory does not count towards maxmemory."""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.base.state import StateFlag
from node.config import table as directives
from node.memory.client_eviction import ClientEviction
from node.memory.eviction import Eviction

if TYPE_CHECKING:
    from node.app.parts import Parts


def make_eviction(parts: Parts) -> Eviction:
    eviction = Eviction(
        parts.config,
        parts.log,
        parts.stats,
        parts.server_state,
        parts.databases,
        parts.disposal,
        parts.memory,
        parts.accesses,
        parts.apply_changes,
        lambda ms, work: parts.timers.at(parts.clock.update_steady() + ms, work),
        lambda: _may_evict(parts),
        lambda: _not_counted_bytes(parts),
        lambda: _has_imported_keys(parts),
        lambda: _fail_imports(parts),
    )
    clients = ClientEviction(parts.config, parts.log, parts.stats, parts.clients.__iter__)
    parts.cron.every_round += [eviction.relieve, clients.tick]
    parts.clients.on_pause.append(eviction.start_afresh)
    parts.replication.on_role_change.append(eviction.start_afresh)
    return eviction


def _may_evict(parts: Parts) -> bool:
    """False while the data must not change, and on a replica with replica-ignore-maxmemory."""
    if parts.is_replica() and parts.config[directives.REPLICA_IGNORE_MAXMEMORY]:
        return False
    if (
        StateFlag.LOADING in parts.server_state
        or StateFlag.PAUSED in parts.server_state
        or parts.propagation.depth > 0
    ):
        return False
    return parts.migrations is None or not parts.migrations.is_holding


def _has_imported_keys(parts: Parts) -> bool:
    """A replica cannot fail its primary's imports, and waits for their end."""
    if parts.migrations is None:
        return False
    return parts.migrations.tracking.is_staging if parts.is_replica() else parts.migrations.target.holds_keys


def _fail_imports(parts: Parts) -> None:
    assert parts.migrations is not None
    parts.migrations.target.release_memory()


def _not_counted_bytes(parts: Parts) -> int:
    """The size of the replica and AOF buffers, which evicting more keys would only grow."""
    replicas = sum([each.client.output_bytes() for each in parts.replication.replicas])
    return replicas + parts.aof.writer.buffer_bytes
