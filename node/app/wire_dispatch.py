"""Registers the services that react to commands and turns, and connects scripts to the dispatcher."""

from __future__ import annotations

from functools import partial

from node.app.parts import Parts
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


def wire_serving(parts: Parts) -> None:
    parts.loop.server = parts.server
    parts.loop.holder = parts.replication.primary.confirmation
    parts.dispatcher.containment = parts.containment
    parts.propagation.on_failure = parts.containment.propagation_failed
    parts.effects.on_failure = parts.containment.observer_failed
    parts.replication.on_data_replaced += [
        parts.watches.all_replaced,
        parts.tracking.invalidation.all_changed,
    ]
    parts.loading.on_end.append(partial(parts.databases[0].slots_replaced, None))
    parts.clients.on_pause.append(parts.replication.choose_expiry)
    replicas = parts.replication.primary.replicas
    parts.loop.before_sleep.append(lambda: parts.cron.turn_ended(replicas.ack_count))
    parts.loop.now_and_then.append(parts.cron.keep_up)
    parts.loop.after_guest_due.append(parts.cron.after_heartbeat)
    parts.replication.on_role_change.append(parts.cron.stir)
    parts.cron.every_second += [parts.server.tend, parts.replication.every_second]
    parts.cron.every_round.append(parts.saving.tick)
    parts.cron.due_in_s.append(parts.saving.due_in_s)
    _connect_scripts(parts)
    _follow_settings(parts)


def _connect_scripts(parts: Parts) -> None:
    lifecycle, cluster = parts.lifecycle, parts.cluster
    deps = ScriptDeps(
        table=parts.table,
        hear_peers=cluster.hear if cluster is not None else None,
        is_ending=lambda: lifecycle.is_ending,
        is_signalled=lambda: lifecycle.is_signalled,
        forbidden=parts.acl.refusal_of_script,
    )
    parts.scripting.runs.connect(parts.dispatcher, deps)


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
    follow_type_defaults(parts.config)
    effort = directives.ACTIVE_EXPIRE_EFFORT
    parts.config.on_change(effort, parts.cron.follow_effort)
    parts.cron.follow_effort(parts.config[effort])
    for directive, reason in _LAZY.items():
        follow = partial(_free_later, reason)
        parts.config.on_change(directive, follow)
        follow(parts.config[directive])


def _free_later(reason: int, later: bool) -> None:
    free_later(reason, later=later)
