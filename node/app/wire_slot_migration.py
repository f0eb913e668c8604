"""Wires atomic slot migration into the node."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

from node.replication.service import Replication
from node.slot_migration.feed import Feed
from node.slot_migration.flushes import Flushes
from node.slot_migration.jobs import Jobs
from node.slot_migration.old_keys import OldKeys
from node.slot_migration.orders import Orders
from node.slot_migration.peers import Peers
from node.slot_migration.service import Migrations
from node.slot_migration.slot_gate import SlotGate
from node.slot_migration.snapshotter import Snapshotter
from node.slot_migration.source import Source, SourceDeps
from node.slot_migration.target import Target, TargetDeps
from node.slot_migration.tracking import Tracking

if TYPE_CHECKING:
    from node.app.parts import Parts
    from node.cluster.service import Cluster


def make_migrations(parts: Parts, cluster: Cluster) -> Migrations:
    propagation, clock, replication, snapshots = (
        parts.propagation,
        parts.clock,
        parts.replication,
        parts.snapshots,
    )

    def later(delay_ms: int, callback: Callable[[], None]) -> None:
        parts.timers.at(clock.update_steady() + delay_ms, callback)

    def start(task: Callable[[], Awaitable[None]]) -> None:
        migrations.start(task)

    def is_primary() -> bool:
        return replication.is_primary

    def restore_functions(payload: bytes) -> None:
        parts.scripting.restore(payload, b"REPLACE", True)
        propagation.propagate(0, [b"FUNCTION", b"RESTORE", payload, b"REPLACE"])

    databases, settle = parts.databases, parts.loop.settle
    jobs = Jobs(parts.config, parts.log, clock.update)
    gate = SlotGate(parts.server_state, parts.clients.end_block)
    feed = Feed(propagation.sinks, lambda: parts.table)
    flushes = Flushes(parts.effects.slot_watchers)
    parts.changes.on_flush.append(flushes.expect)
    peers = Peers(parts.config, cluster, parts.tls.to_primary, lambda: parts.faults.cut)
    source = Source(
        parts.config,
        parts.log,
        cluster,
        peers,
        jobs,
        gate,
        feed,
        Snapshotter(parts.log, databases, feed, peers, lambda: snapshots.may_fork, snapshots.fork_writer),
        SourceDeps(
            stats=parts.stats,
            watchers=flushes.watchers,
            settle=settle,
            after=later,
            start=start,
            functions=lambda: parts.scripting.dump(),
        ),
    )
    target = Target(
        parts.config,
        parts.log,
        databases,
        parts.changes,
        cluster,
        jobs,
        gate,
        parts.slot_cleanup,
        peers,
        TargetDeps(
            stats=parts.stats,
            propagate=propagation.propagate,
            watchers=flushes.watchers,
            settle=settle,
            after=later,
            start=start,
            replicated=lambda then: _when_replicated(replication, then),
            confirms=lambda: replication.primary.confirmation.required > 0,
            is_primary=is_primary,
            has_granted=lambda: bool(source.granted()),
            is_over_limit=lambda: parts.eviction.is_over_limit(),
            table=lambda: parts.table,
            new_client=lambda: parts.new_client(0),
            restore_functions=restore_functions,
        ),
    )
    orders = Orders(cluster, jobs, target)
    tracking = Tracking(cluster, jobs, target, propagation.propagate, later)
    old_keys = OldKeys(
        parts.log, cluster, peers, databases, parts.slot_cleanup, propagation.propagate, settle
    )
    migrations = Migrations(
        cluster,
        jobs,
        source,
        target,
        tracking,
        gate,
        parts.slot_cleanup,
        old_keys,
        orders,
        is_primary,
        settle,
    )
    replication.on_role_change.append(migrations.role_changed)
    replication.on_data_replaced.append(migrations.data_replaced)
    replication.on_link_client.append(tracking.follow)
    parts.clients.on_removed.extend([source.client_closed, target.client_closed])
    parts.acl.node_secrets = peers.secrets
    parts.cron.every_second.append(migrations.every_second)
    parts.faults.on_cut.append(migrations.cut_off)
    return migrations


def _when_replicated(replication: Replication, then: Callable[[], None]) -> None:
    """Calls `then` when all online replicas that send ACKs have acknowledged the current offset, and at least
    as many replicas as writes require.
    """
    online = [each for each in replication.primary.replicas.online() if each.acknowledges]
    count = max(len(online), replication.primary.confirmation.required)
    if not count:
        then()
        return
    replication.when_acknowledged(replication.offset(), count, lambda _count: then())
