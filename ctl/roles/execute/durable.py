"""Planned work on shards whose writes need replicas: the durable mode, and min-replicas-to-write."""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress

import trio

from ctl.changes.plan.change import Configure
from ctl.core.execute.connect.fleet import Fleet, primary_exception
from ctl.core.execute.read.gather import refused
from ctl.core.execute.read.settings import CONFIG, current_settings, settings_of
from ctl.core.execute.read.sharing import can_share
from ctl.errors import UnreachableError
from ctl.roles.execute.failover import Interruption, WriteProbe
from ctl.roles.plan.durable import (
    CONFIRMED,
    CONNECTED,
    DIRECTIVES,
    GRACE_S,
    POLICY,
    has_grace_period,
    inherited_directives,
    needs_replicas,
    required_by,
)
from ctl.roles.plan.modes import CACHE, CONVERSION_RISK
from ctl.settings.plan import plan_set_config
from ctl.snapshot import Address, ClusterSnapshot, Member, NodeView
from node.resp.client import LinkError, ReplyError

FIRST_WRITE_S = 10.0


async def required_replicas(fleet: Fleet, snapshot: ClusterSnapshot) -> dict[str, int]:
    """How many replicas a write needs, by the id of each primary that may need any. Raises CtlError."""
    views = [member.view for member in snapshot.primaries if member.view and needs_replicas(member)]
    settings = await settings_of(fleet, views, (CONFIRMED, CONNECTED, POLICY), CONFIG)
    return {node: required_by(values, snapshot.member(node)) for node, values in settings.items()}


async def directives_for(fleet: Fleet, newcomer: NodeView, members: Sequence[NodeView]) -> dict[str, str]:
    """The directives of the cluster's mode that a joining node lacks. Raises CtlError."""
    durable = [view for view in members if view.wants_record or "confirmation_state" in view.info]
    if not (durable or newcomer.wants_record):
        return {}
    settings = await settings_of(fleet, [newcomer, *(durable or members)], DIRECTIVES, CONFIG)
    own = settings.pop(newcomer.myself.node_id)
    return inherited_directives(settings.values(), own)


async def to_cache(fleet: Fleet, snapshot: ClusterSnapshot) -> tuple[tuple[Configure, ...], tuple[str, ...]]:
    """The step that ends the durable mode, if any, and its risk. The AOF stays on. Raises CtlError."""
    if not any(view.wants_record for view in snapshot.views):
        return (), ()
    current = await current_settings(fleet, snapshot, DIRECTIVES)
    values = next(iter(current.values())) | {CONFIRMED: "0"}
    values |= {CACHE: "yes"} if CACHE in values else {}
    is_shared = await can_share(fleet, snapshot)
    return plan_set_config(snapshot, values, current, rewrite=True, is_shared=is_shared), (CONVERSION_RISK,)


@asynccontextmanager
async def replica_away(
    fleet: Fleet, snapshot: ClusterSnapshot, node: str, seen: Interruption
) -> AsyncIterator[None]:
    """Wraps the restart of `node`. If its primary needs replicas, asks it to pause writes instead of refusing
    them, and records in `seen` what a writer saw.
    """
    replica = snapshot.member(node)
    primary = snapshot.member(replica.line.primary_id or "") if replica else None
    if primary is None or not (primary.line.slots and needs_replicas(primary)):
        yield
        return
    await _set_grace_period(fleet, primary, GRACE_S)
    probe = WriteProbe(fleet, [primary])
    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(probe.run)
            yield
            with trio.move_on_after(FIRST_WRITE_S):
                await probe.wrote_since(trio.current_time())
            gap_s = max(probe.longest_gap_s, trio.current_time() - probe.since)
            seen.add(round(gap_s * 1000), probe.errors)
            nursery.cancel_scope.cancel()
    except BaseExceptionGroup as group:
        raise primary_exception(group) from None
    finally:
        await _set_grace_period(fleet, primary, 0)


async def _set_grace_period(fleet: Fleet, primary: Member, duration_s: int) -> None:
    if primary.view is not None and has_grace_period(primary):
        with suppress(LinkError, ReplyError):  # the probe reports refused writes, and a period expires
            await fleet.call(primary.view.address, "REPLCONF", "GRACE-PERIOD", duration_s * 1000)


async def write_alone(fleet: Fleet, node: Address, what: str, *args: str | bytes) -> None:
    """Runs a write on a primary that has neither slots nor replicas yet, even if it requires replicas.

    Raises CtlError, in which `what` names the write.
    """
    try:
        await _write_alone(fleet, node, args)
    except ReplyError as error:
        raise refused(node, what, error) from error
    except LinkError as error:
        raise UnreachableError(str(error)) from error


async def _write_alone(fleet: Fleet, node: Address, args: tuple[str | bytes, ...]) -> None:
    try:
        await fleet.call(node, *args)
        return
    except ReplyError as error:
        if error.code != "NOREPLICAS":
            raise
    found = await fleet.call(node, "CONFIG", "GET", "min-replicas-to-*")
    assert isinstance(found, list), found
    texts = [item for item in found if isinstance(item, bytes)]
    lift = [("CONFIG", "SET", name, "0") for name in texts[::2]]
    restore = [("CONFIG", "SET", *pair) for pair in zip(texts[::2], texts[1::2], strict=True)]
    with trio.CancelScope(shield=True):
        replies = await fleet.pipeline(node, [*lift, args, *restore])
    for reply in replies:
        if isinstance(reply, ReplyError):
            raise reply
