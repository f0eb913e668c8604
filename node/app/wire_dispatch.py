"""Wires up command dispatch: the gates that commands pass, and the services that react to commands."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from node.config import table as directives
from node.config.limits import COLLECTION_LIMITS, check_sparse_slices, limits_of
from node.engine.disposal import DELETED, EVICTED, EXPIRED, REPLACED, free_later
from node.dispatch import gates
from node.dispatch.dispatcher import DispatchDeps, Gate

if TYPE_CHECKING:
    from node.app.parts import Parts

_LAZY = {
    directives.LAZYFREE_LAZY_EVICTION: EVICTED,
    directives.LAZYFREE_LAZY_EXPIRE: EXPIRED,
    directives.LAZYFREE_LAZY_SERVER_DEL: REPLACED,
    directives.LAZYFREE_LAZY_USER_DEL: DELETED,
}


def dispatch_deps(parts: Parts) -> DispatchDeps:
    return DispatchDeps(
        gates=_gates(parts),
        discard=parts.transactions.discard,
        on_queue=lambda session: parts.server.check_queue(session),
        on_read=parts.tracking.read,
        end_caching=parts.tracking.end_of_command,
        script_as_seen=parts.scripting.as_seen,
        on_http=lambda session: parts.server.abort_http(session),
    )


def wire_serving(parts: Parts) -> None:
    transactions = parts.transactions
    parts.clients.on_removed.append(transactions.unwatch)
    parts.replication.on_data_replaced += [transactions.all_replaced, parts.tracking.invalidation.all_changed]
    parts.clients.on_pause.append(parts.replication.choose_expiry)
    parts.reactor.before_flush.append(parts.cron.stir)
    parts.reactor.now_and_then.append(parts.cron.keep_up)
    parts.replication.on_role_change.append(parts.cron.stir)
    parts.cron.every_second.append(parts.server.tend)
    _follow_settings(parts)


def _gates(parts: Parts) -> list[Gate]:
    return [
        gates.authentication(parts.acl),
        gates.in_transaction,
        gates.permission(parts.acl),
        gates.routing(parts.cluster.router.route if parts.cluster else None),
        *([] if parts.cluster else [_redirecting(parts)]),
        parts.eviction.gate,
        gates.writable_file(parts.guards, lambda: parts.aof.writer.error),
        gates.subscriber_mode,
        gates.monitoring,
        gates.conditions(parts.guards),
        gates.busy(parts.guards, parts.scripting.runs.busy_text),
        gates.pausing(parts.clients, parts.guards),
        *([parts.migrations.gate] if parts.migrations else []),
        gates.in_flight(parts.moving.flight),
        parts.replication.primary.confirmation.gate,
    ]


def _redirecting(parts: Parts) -> Gate:
    return gates.redirecting(parts.clients, parts.guards, lambda: parts.replication.follower.primary)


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
