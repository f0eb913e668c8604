"""Wires replication into the node."""

from __future__ import annotations

from typing import TYPE_CHECKING

from gossip.admin import FailoverMode
from node.base.errors import CommandError
from node.replication.apply import ApplierDeps
from node.replication.follower import FollowerDeps
from node.replication.service import Replication

if TYPE_CHECKING:
    from node.app.parts import Parts


def make_replication(parts: Parts) -> Replication:
    applier = ApplierDeps(
        loop=parts.loop,
        dispatcher=lambda: parts.dispatcher,
        prepare=lambda client, request: parts.loads.prepare(client, request),
        write_out=lambda: parts.aof.writer.write_out(),
        written_offset=lambda: parts.aof.writer.offset_to_acknowledge,
        synced_offset=lambda: parts.aof.synced_offset(),
        may_acknowledge=lambda: parts.cluster is None or parts.cluster.may_confirm(),
    )
    deps = FollowerDeps(
        applier=applier,
        accesses=parts.accesses,
        take_functions=parts.scripting.take,
        replace_primary=lambda: _replace_primary(parts),
        may_reach=parts.faults.may_reach,
        tls=parts.tls.to_primary,
        hurry_sync=lambda: parts.aof.writer.hurry(),
        node_id=lambda: parts.cluster.core.state.me.node_id.encode() if parts.cluster is not None else b"",
        die=parts.die,
    )
    return Replication(
        parts.config,
        parts.log,
        parts.clock,
        parts.stats,
        parts.server_state,
        parts.clients,
        parts.timers,
        parts.databases,
        parts.changes,
        parts.policy,
        parts.disposal,
        parts.propagation.sinks,
        parts.snapshots,
        parts.new_client,
        parts.loop.settle,
        parts.loading,
        expected_replicas=lambda: _expected_replicas(parts),
        may_cut=lambda: not parts.is_importing(),
        deps=deps,
    )


def _expected_replicas(parts: Parts) -> int | None:
    """The number of our replicas that the cluster knows and can reach."""
    if parts.cluster is None:
        return None
    return sum(not each.unreachable for each in parts.cluster.core.state.me.replicas)


def _replace_primary(parts: Parts) -> None:
    """Forces a fail-over when our primary has lost data that we have: see replica-refuse-empty-primary."""
    if parts.cluster is None:
        return
    try:
        parts.cluster.order(lambda core, now_ms: core.failover(FailoverMode.FORCE, now_ms))
    except CommandError as refused:
        parts.log.warning(f"No fail-over: {refused.text.decode()}")
