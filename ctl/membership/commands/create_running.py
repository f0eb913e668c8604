"""`ctl cluster create ADDRESS…`: joins running, empty nodes."""

from collections.abc import Sequence
from dataclasses import replace

import trio

from ctl.access.plan.copy_users import differences
from ctl.changes.execute.only_copy import own_libraries
from ctl.core.commands.common import (
    confirm,
    run,
)
from ctl.core.execute.connect.call import call_each
from ctl.core.execute.connect.fleet import Credentials, Fleet
from ctl.core.execute.read.gather import refused
from ctl.core.execute.read.inspection import inspection_of
from ctl.core.execute.read.sharing import require_admitted
from ctl.core.execute.read.users import unite_users
from ctl.core.plan.engines import check_compatible, is_supported_shoal
from ctl.core.plan.steps import OnEvent
from ctl.core.render.progress import progress_with_notes
from ctl.errors import StoppedByUserError
from ctl.membership import render as created
from ctl.membership.commands.create_options import CreateOptions
from ctl.membership.execute.create import (
    STALL_S,
    ask_empty,
    find_existing,
    join,
    resolve,
)
from ctl.membership.plan.create import Layout, plan_layout, with_voters
from ctl.roles.plan.modes import (
    CACHE,
    DURABLE_NOTE,
    TO_DURABLE,
    cache_note,
)
from ctl.roles.plan.records import support_records
from ctl.slots.plan.one_shard import require_one_primary
from ctl.slots.plan.unsharded import require_agreement
from ctl.snapshot import Address, ClusterSnapshot, NodeView, server_name
from ctl.text import listed
from node.resp.client import ReplyError


def make_of_running(
    addresses: tuple[Address, ...], replicas: int, credentials: Credentials, opts: CreateOptions
) -> None:
    if opts.if_missing:
        with progress_with_notes(quiet=opts.as_json) as (on_event, notes):
            there = run(lambda: _find(addresses, credentials, on_event, opts.timeout_s or STALL_S))
        if there is not None:
            created.show(there, notes, as_json=opts.as_json)
            return
    layout = run(lambda: _plan(addresses, replicas, credentials, opts))
    if not opts.as_json:
        created.show_layout(layout)
    confirm("Create this cluster?", yes=opts.yes, as_json=opts.as_json)
    with progress_with_notes(quiet=opts.as_json) as (on_event, notes):
        snapshot = run(lambda: _join(layout, credentials, on_event, opts))
    created.show(snapshot, [*layout.notes, *notes], as_json=opts.as_json)


async def _find(
    addresses: tuple[Address, ...], credentials: Credentials, on_event: OnEvent, timeout_s: float
) -> ClusterSnapshot | None:
    async with Fleet(credentials) as fleet:
        return await find_existing(fleet, await resolve(addresses), on_event, timeout_s=timeout_s)


async def _plan(
    addresses: tuple[Address, ...], replicas: int, credentials: Credentials, opts: CreateOptions
) -> Layout:
    async with Fleet(credentials) as fleet:
        nodes = await ask_empty(fleet, await resolve(addresses))
        with_data = len(nodes) - opts.witness
        layout = plan_layout(nodes[:with_data], replicas)
        layout = with_voters(layout, nodes[with_data:], is_cache=opts.makes_cache)
        combined = ClusterSnapshot(tuple(nodes))
        servers = {member.server for member in combined.members}
        check_compatible(servers, "Name nodes that run the same server, or Shoal.")
        await require_admitted(fleet, nodes, servers)
        require_agreement(combined)
        require_one_primary(nodes, len(layout.shards), f"Give --replicas {with_data - 1}.")
        drift = differences(await inspection_of(fleet, combined, count_keys=False))
        if _shares_users(nodes) and any("ACL user" in note for note in drift):
            drift.append("All nodes get the users that only some have. Of differing rules, one node's win.")
        followers = [each.address for shard in layout.shards for each in shard.replicas]
        lost = await own_libraries(fleet, followers, [shard.primary.address for shard in layout.shards])
        drift += (f"{node} loses its function library {name} as a replica." for node, name in lost.items())
        caches = [str(node.address) for node in nodes if node.record_state and not node.is_durable]
        if caches and not opts.expects_cache:
            cause = f"{listed(caches, 'has')} the directives of a cache"
            drift += (f"{cause}, and can lose acknowledged writes. Afterwards, run `{TO_DURABLE}`.",)
        elif combined.mode != "cache" and not support_records(nodes):
            drift.append(cache_note("Not all nodes run Shoal"))
        elif combined.mode != "cache" and not caches and not opts.makes_cache:
            drift.append(DURABLE_NOTE)
        return replace(layout, notes=(*layout.notes, *drift))


def _shares_users(nodes: Sequence[NodeView]) -> bool:
    return all(is_supported_shoal(server_name(node.info)) for node in nodes)


async def _join(
    layout: Layout, credentials: Credentials, on_event: OnEvent, opts: CreateOptions
) -> ClusterSnapshot:
    async with Fleet(credentials) as fleet:  # another cluster may have taken a node during the question
        await ask_empty(fleet, [node.address for node in layout.nodes])
        if _shares_users(layout.nodes):
            await unite_users(fleet, layout.nodes)
        makes_cache = opts.makes_cache or not support_records(layout.nodes)
        durable = [node.address for node in layout.nodes if node.wants_record and makes_cache]
        for each in await call_each(fleet, durable, ("CONFIG", "SET", CACHE, "yes")):
            if isinstance(each.reply, ReplyError):
                raise refused(each.node, "to become a cache", each.reply)
    try:
        return await join(layout, credentials, on_event, timeout_s=opts.timeout_s)
    except trio.Cancelled:
        raise StoppedByUserError(
            "interrupted: the nodes are running, but only partly joined",
            "To start over, send CLUSTER RESET HARD to each of them, then create again.",
        ) from None
