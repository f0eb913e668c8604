"""Applies slot map changes and injected faults to blocked clients, subscribers, and the links to other
nodes.
"""

from functools import partial
from typing import TYPE_CHECKING

from gossip.slots import SlotSet
from node.app.services import Services
from node.client.client import Client
from node.config.directive import ConfigError
from node.config.table import CLUSTER_ONE_SHARD
from node.dispatch.blocking import Blocking
from node.dispatch.tracking import Tracking
from node.persistence.aof.service import Aof
from node.registry.spec import Flag

if TYPE_CHECKING:
    from node.cluster.routing import Router
    from node.cluster.service import Cluster
    from node.slot_migration.service import Migrations


def wire_routes(services: Services) -> None:
    _let_faults_reach(services)
    cluster, migrations = services.cluster, services.migrations
    if cluster is None or migrations is None:
        return
    cluster.on_routes_changed.append(partial(_follow_routes, services, cluster))
    services.replication.on_demoted.append(partial(_end_lost_waits, services.blocking, cluster.router))
    services.replication.on_demoted.append(services.tracking.demoted)
    for database in services.databases:
        database.on_slots_replaced.append(services.tracking.slots_replaced)
    unsharded = SlotSet(database.only_slot for database in services.databases if database.is_unsharded)
    migrations.on_invalidated.append(partial(_invalidate_caches, services.tracking, unsharded))
    services.config.on_change(CLUSTER_ONE_SHARD, partial(_refuse_during_migration, migrations))
    services.config.on_change(CLUSTER_ONE_SHARD, partial(_rewrite_after_one_shard, services.aof))


def _refuse_during_migration(migrations: Migrations, is_one_shard: bool) -> None:
    if is_one_shard and migrations.count_ongoing():
        raise ConfigError("slots are being moved; finish or cancel that first")


def _rewrite_after_one_shard(aof: Aof, is_on: bool) -> None:
    """Rewrites the AOF when `cluster-one-shard` is turned off: a replay would lose compactions."""
    if aof.is_on and not is_on:
        aof.scheduled = True


def _follow_routes(services: Services, cluster: Cluster) -> None:
    """Handles a change of routes. Clients are updated later, by timers, because a command may be running."""
    if services.slot_counters.totals is not None:
        primary = cluster.core.state.my_primary
        slots = SlotSet() if primary is None else primary.slots
        services.slot_counters.forget(slots.__contains__)
    router = cluster.router
    if services.clients.blocked_count:
        services.timers.at(services.clock.steady_ms, lambda: _end_lost_waits(services.blocking, router))
    if services.pubsub.has_shard_channels:
        services.timers.at(
            services.clock.steady_ms, lambda: services.pubsub.leave_slots(router.keeps_channels)
        )
    if services.tracking.has_keys:
        services.tracking.leave_slots(router.keeps_channels)


def _invalidate_caches(tracking: Tracking, unsharded: SlotSet, slots: SlotSet) -> None:
    """Tracked keys have no database, so their names do not show whether they are in an unsharded one."""
    tracking.invalidate_slots(None if slots & unsharded else slots)


def _end_lost_waits(blocking: Blocking, router: Router) -> None:
    """Redirects clients that are blocked on keys whose slots have moved away."""

    def verdict(client: Client, key: bytes) -> bytes | None:
        command = client.last_command
        reads = command is not None and bool(command.flags & Flag.READONLY)
        return router.route_waiting(client, client.db.key_slot(key), reads)

    blocking.recheck(verdict)


def _let_faults_reach(services: Services) -> None:
    """Connects injected faults (DEBUG FAULT) to the links that they affect."""
    faults, follower = services.faults, services.replication.follower

    def leave_primary(_peers: frozenset[str]) -> None:
        if follower.primary is not None and not faults.may_reach(*follower.primary):
            follower.drop()

    faults.on_cut.append(leave_primary)
    faults.on_cut.append(lambda _peers: services.moving.targets.cut_off())
    if services.cluster is not None:
        faults.on_cut.append(services.cluster.cut_off)
        faults.on_healed.append(services.cluster.join)
