"""Registers the services that react to commands and turns, and connects scripts to the dispatcher."""

from functools import partial

from node.app.services import Services
from node.app.wire_types import follow_type_defaults
from node.config import table as directives
from node.config.limits import COLLECTION_LIMITS, check_sparse_slices, limits_of
from node.engine.core.lazyfree import DELETED, EVICTED, EXPIRED, REPLACED, free_later
from node.scripting.supervision import ScriptDeps

_LAZY = {
    directives.LAZYFREE_LAZY_EVICTION: EVICTED,
    directives.LAZYFREE_LAZY_EXPIRE: EXPIRED,
    directives.LAZYFREE_LAZY_SERVER_DEL: REPLACED,
    directives.LAZYFREE_LAZY_USER_DEL: DELETED,
}


def wire_serving(services: Services) -> None:
    services.loop.server = services.server
    services.loop.holder = services.replication.primary.confirmation
    services.dispatcher.containment = services.containment
    services.propagation.on_failure = services.containment.propagation_failed
    services.effects.on_failure = services.containment.observer_failed
    cancel_save = partial(services.saving.cancel, "a full sync")  # it would keep the old data in memory
    services.loading.on_stop_serving += [cancel_save, services.aof.cancel_rewrite]

    def wake_waiters() -> None:
        services.timers.after(0, services.effects.wake_waiters)

    services.replication.on_data_replaced += [
        cancel_save,
        services.watches.all_replaced,
        wake_waiters,
        services.tracking.invalidation.all_changed,
    ]
    services.loading.on_end.append(partial(services.databases[0].slots_replaced, None))
    services.snapshots.on_running.append(services.snapshot_waits.set_running)
    services.snapshots.on_progress.append(services.snapshot_waits.wake)
    services.snapshots.has_waiters.append(services.snapshot_waits.has_waiters)
    services.snapshot_waits.on_wait.append(services.snapshots.hurry)
    services.clients.on_pause.append(services.replication.choose_expiry)
    replicas = services.replication.primary.replicas
    services.loop.before_sleep.append(lambda: services.cron.turn_ended(replicas.ack_count))
    services.loop.periodic_hooks.append(services.cron.keep_up)
    services.loop.after_bus_due.append(services.cron.after_heartbeat)
    services.replication.on_role_change.append(services.cron.stir)
    services.snapshots.on_running.append(lambda _: services.cron.stir())  # a scheduled one may start
    services.cron.every_second += [services.server.close_stale_clients, services.replication.every_second]
    services.cron.every_second.append(services.template_hints.sweep)
    services.databases[0].on_mark.append(services.hints.follow)
    services.loading.on_progress.append(services.template_hints.follow_loading)
    services.cron.every_round += [services.config.follow_folder, services.saving.tick]
    services.cron.due_in_s.append(services.saving.due_in_s)
    _connect_scripts(services)
    _follow_settings(services)


def _connect_scripts(services: Services) -> None:
    lifecycle, cluster, migrations = services.lifecycle, services.cluster, services.migrations
    deps = ScriptDeps(
        table=services.table,
        hear_peers=cluster.hear if cluster is not None else None,
        is_ending=lambda: lifecycle.is_ending,
        is_signalled=lambda: lifecycle.is_signalled,
        forbidden=services.acl.refusal_of_script,
        sweeps_undecided=migrations.recorded.sweeps_undecided if migrations else lambda *_: False,
        cluster_info=services.script_info,
    )
    services.scripting.runs.connect(services.dispatcher, deps)


def _follow_settings(services: Services) -> None:
    """Applies the compact encoding limits to the databases and the expiry effort to the cron, now and on
    every CONFIG SET.
    """

    def apply() -> None:
        limits = limits_of(services.config)
        for database in services.databases:
            database.limits = limits

    check_sparse_slices(services.config)
    services.config.on_change_of(COLLECTION_LIMITS, apply)
    apply()
    follow_type_defaults(services.config)
    effort = directives.ACTIVE_EXPIRE_EFFORT
    services.config.on_change(effort, services.cron.follow_effort)
    services.cron.follow_effort(services.config[effort])
    for directive, reason in _LAZY.items():
        follow = partial(_free_later, reason)
        services.config.on_change(directive, follow)
        follow(services.config[directive])


def _free_later(reason: int, later: bool) -> None:
    free_later(reason, later=later)
