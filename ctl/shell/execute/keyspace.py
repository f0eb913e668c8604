"""Commands on all keys of a cluster: DBSIZE, KEYS, RANDOMKEY, SCAN and the flushes.

Shards answer at different times, so a key that moves meanwhile could be missed or counted twice. Each primary
is therefore asked for its own slots before and after the command. The reply counts only if every slot had one
owner, none was moving key by key, and nothing has changed. Epochs reveal a slot that left and returned.
An atomic migration matters only at its handover, because the servers hide its copies.
"""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial, reduce
from operator import or_
from typing import NamedTuple
from zlib import crc32

from ctl.core.execute.connect.fleet import concurrently
from ctl.shell.execute.connections import Value
from ctl.shell.execute.fanout import ask_all, call_node, is_unconcerned, reachable_primaries
from ctl.shell.execute.router import Request, Retries, Router
from ctl.shell.plan.policies import CHOOSE_NODE, FLUSHES, policy_of
from ctl.snapshot import Address, parse_cluster_nodes
from gossip.slots import SlotSet
from node.resp.client import LinkError, ReplyError

_CHECKSUMS = 999_983
_CURSOR_DIGITS_MAX = 40
_SCAN_KEYS = 10


class _Shard(NamedTuple):
    node_id: str
    config_epoch: int
    slots: SlotSet


_Layout = dict[Address, _Shard]


async def on_all_keys(router: Router, request: Request) -> Value:
    """Waits for a moment at which no slot moves. Raises ReplyError."""
    spec, retries = request.spec, Retries(router)
    while True:
        nodes = await reachable_primaries(router, retries)
        try:
            layout = await _layout(router, nodes)
        except LinkError as error:
            await retries.pause(error)
            continue
        if layout:
            if policy := policy_of(spec):
                reply = await ask_all(router, nodes, request, policy)
            else:
                reply = await _scan(router, layout, request)
            with suppress(LinkError, ReplyError):
                if layout == await _layout(router, nodes):
                    return reply
            if spec.name in FLUSHES:
                raise ReplyError(f"UNCONFIRMED the cluster changed during {spec.title}, so keys may be left")
        if not await retries.wait("slots are moving"):
            raise ReplyError(
                f"TRYAGAIN {spec.title} would be inexact while slots move (see `ctl cluster check`); "
                f"use a proxy port, or {CHOOSE_NODE}"
            )


async def _layout(router: Router, nodes: Sequence[Address]) -> _Layout | None:
    """None unless each key is on exactly one of `nodes`. Raises LinkError or ReplyError."""
    layout: _Layout = {}

    async def ask(node: Address) -> None:
        [reply] = await (await router.pool.get(node)).call(("CLUSTER", "NODES"))
        if isinstance(reply, ReplyError):
            raise ReplyError(f"{reply.text} (asking {node} whether slots are moving)")
        lines = reply.decode(errors="replace").splitlines()
        [own] = parse_cluster_nodes(next(line for line in lines if " myself," in line))
        if own.is_primary and not (own.migrating or own.importing):
            layout[node] = _Shard(own.node_id, own.config_epoch, own.slots)

    await concurrently(partial(ask, node) for node in nodes)
    owned = [shard.slots for shard in layout.values()]
    covered = reduce(or_, owned, SlotSet())
    has_gap = len(layout) < len(nodes) or any(line.slots - covered for line in router.topology.nodes.values())
    return None if has_gap or len(covered) < sum(map(len, owned)) else layout


async def _scan(router: Router, layout: _Layout, request: Request) -> Value:
    """Scans one shard after the other. The cursor holds the shard's own cursor, its index, and a checksum of
    the layout, because keys could be missed once that has changed.
    """
    if len(request.argv) == 1:
        return await router.call(request)
    name, cursor, *options = request.argv
    if not cursor.isdigit() or len(cursor) > _CURSOR_DIGITS_MAX:
        return ReplyError("ERR invalid cursor")
    nodes = sorted(layout)
    checksum = crc32(" ".join(str(field) for node in nodes for field in layout[node]).encode()) % _CHECKSUMS
    position, given = divmod(int(cursor), _CHECKSUMS)
    if int(cursor) and given != checksum:
        return ReplyError(
            "ERR invalid cursor, or slots have changed owners during the scan; start again at 0"
        )
    own, index = divmod(position, len(nodes))
    keys: list[bytes] = []
    while True:
        reply = await call_node(router, nodes[index], Request(request.spec, [name, b"%d" % own, *options]))
        if is_unconcerned(router, request, reply):
            reply = [0, []]
        if isinstance(reply, ReplyError):
            return reply
        own = int(reply[0])
        keys += reply[1]
        index += own == 0
        if index == len(nodes):
            return [b"0", keys]
        if own or len(keys) >= _SCAN_KEYS:
            return [b"%d" % ((own * len(nodes) + index) * _CHECKSUMS + checksum), keys]
