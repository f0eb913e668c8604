"""Applies slot map changes and injected faults to blocked clients, subscribers, and the links to other
nodes.
"""

from __future__ import annotations

from functools import partial

from gossip.slots import SlotSet
from node.app.parts import Parts
from node.client.client import Client
from node.cluster.routing import Router
from node.cluster.service import Cluster
from node.dispatch.blocking import Blocking
from node.registry.spec import Flag


def wire_routes(parts: Parts) -> None:
    _let_faults_reach(parts)
    cluster = parts.cluster
    if cluster is None:
        return
    cluster.on_routes_changed.append(partial(_follow_routes, parts, cluster))
    parts.replication.on_demoted.append(partial(_end_lost_waits, parts.blocking, cluster.router))
    if unsharded := {database.only_slot for database in parts.databases if database.is_unsharded}:
        cluster.on_routes_changed.append(partial(_follow_unsharded, parts, cluster, unsharded, set()))


def _follow_routes(parts: Parts, cluster: Cluster) -> None:
    """Handles a change of routes. Clients are updated later, by timers, because a command may be running."""
    if parts.slot_counters.totals is not None:
        primary = cluster.core.state.my_primary
        slots = SlotSet() if primary is None else primary.slots
        parts.slot_counters.forget(slots.__contains__)
    router = cluster.router
    if parts.clients.blocked_count:
        parts.timers.at(parts.clock.steady_ms, lambda: _end_lost_waits(parts.blocking, router))
    if parts.pubsub.has_shard_channels:
        parts.timers.at(parts.clock.steady_ms, lambda: parts.pubsub.leave_slots(router.keeps_channels))
    if parts.tracking.has_keys:
        parts.timers.at(parts.clock.steady_ms, lambda: parts.tracking.leave_slots(router.keeps_channels))


def _follow_unsharded(parts: Parts, cluster: Cluster, slots: set[int], here: set[int]) -> None:
    """Empties clients' caches when an unsharded database leaves: tracked keys have no database."""
    gone = {slot for slot in slots if not cluster.router.keeps_channels(slot)}
    if here & gone:
        parts.timers.at(parts.clock.steady_ms, parts.tracking.invalidation.all_changed)
    here.clear()
    here.update(slots - gone)


def _end_lost_waits(blocking: Blocking, router: Router) -> None:
    """Redirects clients that are blocked on keys whose slots have moved away."""

    def verdict(client: Client, key: bytes) -> bytes | None:
        command = client.last_command
        reads = command is not None and bool(command.flags & Flag.READONLY)
        return router.route_waiting(client, client.db.key_slot(key), reads)

    blocking.recheck(verdict)


def _let_faults_reach(parts: Parts) -> None:
    """Connects injected faults (DEBUG FAULT) to the links that they affect."""
    faults, follower = parts.faults, parts.replication.follower

    def leave_primary(_peers: frozenset[str]) -> None:
        if follower.primary is not None and not faults.may_reach(*follower.primary):
            follower.drop()

    faults.on_cut.append(leave_primary)
    faults.on_cut.append(lambda _peers: parts.moving.targets.cut_off())
    if parts.cluster is not None:
        faults.on_cut.append(parts.cluster.cut_off)
        faults.on_healed.append(parts.cluster.join)
