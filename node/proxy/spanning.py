"""Queries that name no keys, and that any node answers for the whole cluster, on any of its ports.

The node sends the request to every primary, itself included, with PART as its first argument. The links log
in as the client, so each node applies the client's permissions. A primary replies with msgpack: the slots
that it owns at that instant, and its rows. The parts must cover all slots; if not, a slot has moved or a
primary has failed, and the node asks again until `cluster-proxy-timeout`. The reply is then an error, never a
part of the answer.

While a slot moves key by key, its keys go only from the owner to the importing node. So that node is asked
after the owner has answered. A key that both report counts once.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import reduce
from operator import itemgetter, or_
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

import trio

from gossip.slots import SlotSet
from node.base.errors import CommandError
from node.client.blocks import Block
from node.client.client import Client
from node.client.registry import Clients
from node.config import table as directives
from node.config.config import Config
from node.resp.encode import bulk, command, error

if TYPE_CHECKING:
    from gossip.core import Core
    from node.proxy.gathering import Cluster
    from node.proxy.service import Proxy
    from node.proxy.topology import Address

PART = b"SHOAL-PART"
BLOCKED_KIND = b"query"
TIMEOUT_S_MIN = 1.0
PAUSE_S_MIN, PAUSE_S_MAX = 0.002, 0.25
_IN_UNIT = b"ERR '%b' asks every shard of the cluster, so it cannot run in a transaction or a script"
_INCOMPLETE = b"CLUSTERDOWN The query needs every slot, and not all of them were served in time"

Row = Sequence[Any]
"""A key, its slot, and whatever else the query needs of it. It must survive msgpack."""


class Query(Protocol):
    """The methods raise CommandError."""

    def find(self, client: Client) -> list[Row]:
        """Those of this node, at most one for a key."""

    def reply(self, client: Client, rows: list[Row]) -> bytes:
        """From those of all nodes, in the order of their keys."""


class _Part(NamedTuple):
    owned: SlotSet
    importing: SlotSet
    migrating: dict[int, str]  # the ID of the node that a slot's keys go to
    rows: list[Row]


class SpanningQueries:
    """One per node. `core` is None outside a cluster. `proxy` gets a nursery, in case it has to start one."""

    def __init__(
        self,
        config: Config,
        clients: Clients,
        core: Core | None,
        proxy: Callable[[trio.Nursery], Proxy],
        end_turn: Callable[[], None],
    ) -> None:
        self._config = config
        self._clients = clients
        self._core = core
        self._proxy = proxy
        self._end_turn = end_turn
        self._nursery: trio.Nursery | None = None

    async def run(self) -> None:
        """The task; runs until cancelled."""
        try:
            async with trio.open_nursery() as self._nursery:
                await trio.sleep_forever()
        finally:
            self._nursery = None

    def answer(
        self, client: Client, argv: list[bytes], parse: Callable[[list[bytes]], Query]
    ) -> bytes | Block:
        """The reply to a request, or the client's block. Raises CommandError."""
        if self._core is None or client.db.only_slot >= 0:
            query = parse(argv)
            return query.reply(client, sorted(query.find(client), key=itemgetter(0)))
        if argv[1] == PART:
            return _encoded_part(self._core, self._config, parse([argv[0], *argv[2:]]).find(client))
        query = parse(argv)
        if not client.may_block:
            raise CommandError(_IN_UNIT % argv[0].lower())
        if self._nursery is None or not self._core.state.voters():
            raise CommandError(_INCOMPLETE)
        cluster, request = self._proxy(self._nursery).seen_by(client), command([argv[0], PART, *argv[1:]])
        scope = trio.CancelScope()
        block = Block(BLOCKED_KIND, None, lambda: b"", scope.cancel, may_time_out=False)

        async def serve() -> None:
            with scope, self._clients.working_for([client]):
                try:
                    reply = query.reply(client, await self._gather(cluster, request))
                except CommandError as refused:
                    reply = error(refused.text)
                if client.blocked is block:
                    self._clients.unblock(client, reply)
            self._end_turn()

        self._nursery.start_soon(serve)
        return block

    async def _gather(self, cluster: Cluster, request: bytes) -> list[Row]:
        pause_s = PAUSE_S_MIN
        with trio.move_on_after(max(self._config[directives.CLUSTER_PROXY_TIMEOUT] / 1000, TIMEOUT_S_MIN)):
            while (rows := await _attempt(cluster, request)) is None:
                await trio.sleep(pause_s)
                pause_s = min(2 * pause_s, PAUSE_S_MAX)
            return sorted(rows.values(), key=itemgetter(0))
        raise CommandError(_INCOMPLETE)


def _encoded_part(core: Core, config: Config, rows: list[Row]) -> bytes:
    import msgpack  # only a node that gets such queries loads it

    state = core.state
    serves = core.ok or config[directives.CLUSTER_ALLOW_READS_WHEN_DOWN]
    is_owner = serves and state.me.is_primary and not core.copies.original
    owned = state.me.slots if is_owner else SlotSet()
    migrating = [(slot, target.node_id) for slot, target in state.migrating.items() if slot in owned]
    return bulk(msgpack.packb((owned.bitmap(), list(state.importing) if is_owner else [], migrating, rows)))


async def _ask(cluster: Cluster, nodes: Sequence[Address], request: bytes) -> list[_Part]:
    """The parts of those that answer. Raises CommandError."""
    import msgpack

    from node.proxy.frames import text

    parts = []
    for reply in await cluster.courier.try_all(cluster.pool, nodes, request):
        if reply.startswith(b"$"):
            owned, importing, migrating, rows = msgpack.unpackb(text(reply))
            parts.append(_Part(SlotSet.from_bitmap(owned), SlotSet(importing), dict(migrating), rows))
        elif not reply.startswith((b"-LOADING", b"-MASTERDOWN")):
            raise CommandError(reply[1:-2])
    return parts


async def _attempt(cluster: Cluster, request: bytes) -> dict[bytes, Row] | None:
    """The rows by key; None unless they are complete. Raises CommandError."""
    primaries = cluster.topology.primaries()
    if len(primaries) < len(cluster.topology.shard_slots()):
        return None
    parts = await _ask(cluster, primaries, request)
    if reduce(or_, (part.owned for part in parts), SlotSet()) != SlotSet.all():
        return None
    rows = {row[0]: row for part in parts for row in part.rows if row[1] in part.owned}
    moving: dict[str, set[int]] = {}
    for part in parts:
        for slot, node_id in part.migrating.items():
            moving.setdefault(node_id, set()).add(slot)
    for node_id, slots in moving.items():
        target = cluster.topology.address_of_node(node_id)
        later = [] if target is None else await _ask(cluster, [target], request)
        if (
            not later
            or SlotSet(slots) - later[0].owned - later[0].importing
            or slots & later[0].migrating.keys()
        ):
            return None
        rows |= {row[0]: row for row in later[0].rows if row[1] in slots}
    return rows
