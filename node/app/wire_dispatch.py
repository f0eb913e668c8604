"""Wires up command dispatch: what its checks ask, and the services that react to commands."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from node.config import table as directives
from node.config.limits import COLLECTION_LIMITS, check_sparse_slices, limits_of
from node.dispatch.checks import Checks
from node.dispatch.deps import CheckDeps
from node.dispatch.dispatcher import Dispatcher
from node.dispatch.observers import Observers
from node.engine.disposal import DELETED, EVICTED, EXPIRED, REPLACED, free_later
from node.net.io_threads import IoThreads

if TYPE_CHECKING:
    from node.app.parts import Parts

_LAZY = {
    directives.LAZYFREE_LAZY_EVICTION: EVICTED,
    directives.LAZYFREE_LAZY_EXPIRE: EXPIRED,
    directives.LAZYFREE_LAZY_SERVER_DEL: REPLACED,
    directives.LAZYFREE_LAZY_USER_DEL: DELETED,
}


def make_dispatcher(parts: Parts) -> Dispatcher:
    deps = CheckDeps(
        acl=parts.acl,
        clients=parts.clients,
        script_flags=parts.scripting.flags_of,
        busy_text=parts.scripting.runs.busy_text,
        route=parts.cluster.router.route if parts.cluster else None,
        holds=[*([parts.migrations.gate] if parts.migrations else []), parts.moving.flight.hindrance],
        primary=lambda: parts.replication.follower.primary,
        relieve_memory=parts.eviction.relieve,
        aof_error=lambda: parts.aof.writer.error,
    )
    checks = Checks(parts.server_state, deps)
    observers = Observers(
        parts.stats, parts.timing, parts.closer_look, parts.slot_counters, parts.monitors.clients
    )
    return Dispatcher(parts.table, parts.stats, parts.clients, parts.timers, checks, parts.effects, observers)


def make_io_threads(parts: Parts) -> IoThreads | None:
    """`io-threads` counts the main thread too."""
    config = parts.config
    if config[directives.IO_THREADS] == 1:
        return None
    threads = IoThreads(config[directives.IO_THREADS] - 1, parts.loop.fileno())
    threads.expect(config[directives.EVENTS_PER_IO_THREAD])
    config.on_change(directives.EVENTS_PER_IO_THREAD, threads.expect)
    return threads


def wire_serving(parts: Parts) -> None:
    watches = parts.watches
    parts.loop.server = parts.server
    parts.loop.hold_replies = parts.replication.primary.confirmation.hold
    parts.dispatcher.containment = parts.containment
    parts.propagation.on_failure = parts.containment.propagation_failed
    parts.effects.on_failure = parts.containment.observer_failed
    parts.clients.on_removed.append(watches.unwatch)
    parts.replication.on_data_replaced += [watches.all_replaced, parts.tracking.invalidation.all_changed]
    parts.clients.on_pause.append(parts.replication.choose_expiry)
    parts.loop.before_sleep.append(parts.cron.stir)
    parts.loop.now_and_then.append(parts.cron.keep_up)
    parts.replication.on_role_change.append(parts.cron.stir)
    parts.cron.every_second.append(parts.server.tend)
    parts.cron.every_round.append(parts.saving.tick)
    parts.cron.due_in_s.append(parts.saving.due_in_s)
    _follow_settings(parts)


def _follow_settings(parts: Parts) -> None:
    """Applies the compact encoding limits to the databases and the expiry effort to the cron, now and on
    every CONFIG SET.
    """

    def apply() -> None:
        limits = limits_of(parts.config)
        for database in parts.databases:
            database.limits = limits

    check_sparse_slices(parts.config)
    parts.config.on_change_of(COLLECTION_LIMITS, apply)
    apply()
    effort = directives.ACTIVE_EXPIRE_EFFORT
    parts.config.on_change(effort, parts.cron.follow_effort)
    parts.cron.follow_effort(parts.config[effort])
    for directive, reason in _LAZY.items():
        follow = partial(_free_later, reason)
        parts.config.on_change(directive, follow)
        follow(parts.config[directive])


def _free_later(reason: int, later: bool) -> None:
    free_later(reason, later=later)
