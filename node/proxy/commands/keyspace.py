"""DBSIZE, KEYS, RANDOMKEY, FLUSHDB and FLUSHALL over all shards, also while slots move.

Each primary gets the request between two _COVERAGE requests, which say what slots it has. The replies count
only if they cover every slot exactly once. If not, all are asked again, until `cluster-proxy-timeout`.

While a slot moves key by key, its keys go only from the owner to the importing node. So that node is asked
again after the owner has answered. A key may then be seen twice, but is never missed.

Transactions across shards are fenced off meanwhile (`node.dispatch.reservations`), so none is seen in part.
A node's fence ends with its last answer, so the importing nodes must be known beforehand.

Redis, Valkey and older releases lack _COVERAGE. Their slots are taken from this node's view of the cluster.
"""

from __future__ import annotations

import random
from functools import reduce
from operator import or_
from typing import NamedTuple

import trio

from gossip.slots import SlotSet
from node.observe.python_heap import exempted
from node.proxy.forwarding.frames import elements, text
from node.proxy.forwarding.rounds import send
from node.proxy.peers.pool import NoLinkError, PoolLink
from node.proxy.peers.refusals import refusal_in
from node.proxy.peers.retries import UNKNOWN
from node.proxy.peers.topology import Address
from node.proxy.sessions.gathering import ClusterClient, PartFailedError, check_room, checked, union_of
from node.proxy.sessions.handlers import gathers
from node.resp.encode import OK, ONE, array, command, integer

_LEASES_MAX = 5
_NOT_SERVED = b"-CLUSTERDOWN The request needs every shard, and not all of them answered in time\r\n"
_PARTLY_DONE = b"-UNCONFIRMED Not every shard has confirmed the change. Repeat the request. "


class _Part(NamedTuple):
    """One node's reply, with the fields of _COVERAGE. `key_count` is None if the node lacks that command."""

    reply: bytes
    slots: SlotSet
    migrating: dict[bytes, str]
    key_count: int | None
    digests: bytes  # an encoded array


class _Sweep:
    """Runs one request on all shards; an empty one only finds them. The methods raise PartFailedError."""

    def __init__(
        self, cluster: ClusterClient, argv: list[bytes], *, with_digests: bool = False, harmless: bytes = b""
    ) -> None:
        self._cluster = cluster
        self._requests = [command(argv)] if argv else []
        self._with_digests = with_digests
        self._harmless = harmless
        self._retry_budget = cluster.sender.retry_budget()
        self._fenced: set[PoolLink] = set()
        self._importer_leases = 1
        self.asked_twice: set[Address] = set()  # the importing nodes of earlier attempts
        self._has_lost_importer = False  # its fence has expired in this attempt
        self.has_run = False  # on any node
        self.owners: list[_Part] = []
        self.importers: list[_Part] = []

    async def complete(self) -> list[_Part]:
        while not await self.attempt():
            await self.pause()
        return self.owners + self.importers

    async def pause(self) -> None:
        if not await self._cluster.sender.pause(self._cluster.pool, self._retry_budget):
            raise PartFailedError(_NOT_SERVED)

    async def attempt(self) -> bool:
        """Whether the parts cover every slot exactly once."""
        topology = self._cluster.topology
        assigned, primaries = topology.assigned_slots(), topology.primaries()
        if not primaries or len(primaries) < len(topology.shard_slots()):
            return False
        try:
            if self._requests and self._cluster.has_transactions and not await self._fence(primaries):
                return False
            return await self._cover(assigned, primaries)
        finally:
            if self._has_lost_importer:  # it has to outlast the slowest owner
                if self._importer_leases == _LEASES_MAX:
                    self._retry_budget.left_s = 0
                self._importer_leases, self._has_lost_importer = _LEASES_MAX, False
            while self._fenced:
                send(self._fenced.pop(), self._cluster.pool.requests.unfence, 1)

    async def _fence(self, primaries: list[Address]) -> bool:
        """Goes in the same order as transactions do. False if a node has failed to answer."""
        cluster = self._cluster
        importers = self.asked_twice.intersection(cluster.topology.everyone())  # they may have no slots yet
        for node in sorted({*primaries, *importers}, key=cluster.topology.node_ids().__getitem__):
            link = await cluster.sender.reach(cluster.pool, node, self._retry_budget)
            if link is None:
                return False
            if isinstance(link, PoolLink) and link.is_native:
                self._fenced.add(link)
                lease_ms = cluster.sender.lease_ms() * (self._importer_leases if node in importers else 1)
                request = cluster.pool.requests.encode(b"_RESERVE", b"FENCE", b"%d" % lease_ms)
                if await link.call(request, 1) is None:
                    return False
        return True

    async def _cover(self, assigned: SlotSet, primaries: list[Address]) -> bool:
        topology, has_fences = self._cluster.topology, bool(self._fenced)
        self.owners = await self._ask_all({node: [] for node in primaries})
        covered = reduce(or_, [part.slots for part in self.owners], SlotSet())
        if assigned - covered or len(covered) != sum(len(part.slots) for part in self.owners):
            return False
        moving: dict[Address, list[bytes]] = {}
        for part in self.owners:
            for slot, node_id in part.migrating.items():
                if (target := topology.address_of_node(node_id)) is None:
                    return False
                moving.setdefault(target, []).append(slot)
        is_unfenced = has_fences and not moving.keys() <= self.asked_twice
        self.asked_twice |= moving.keys()
        if is_unfenced:
            return False
        self.importers = await self._ask_all(moving) if moving else []
        held = [await self._unfence(link) for link in list(self._fenced)]  # their imports have ended
        return len(self.importers) == len(moving) and all(held)

    async def _unfence(self, link: PoolLink) -> bool:
        self._fenced.remove(link)
        replies = await link.call(self._cluster.pool.requests.unfence, 1)
        return replies == [ONE]

    async def _ask_all(self, imported: dict[Address, list[bytes]]) -> list[_Part]:
        parts: list[_Part] = []
        errors: list[bytes] = []

        async def ask(node: Address) -> None:
            try:
                parts.append(await self._ask(node, imported[node]))
            except (NoLinkError, PartFailedError) as failed:
                if failed.reply is not None and refusal_in(failed.reply, 0) is None:
                    errors.append(failed.reply)

        async with trio.open_nursery() as nursery:
            for node in imported:
                nursery.start_soon(ask, node)
        checked(errors)
        return parts

    async def _ask(self, node: Address, imported: list[bytes]) -> _Part:
        """Runs the request at one node. Also raises NoLinkError."""
        cluster, requests = self._cluster, self._requests
        link = await cluster.sender.reach(cluster.pool, node, self._retry_budget)
        if link is None or isinstance(link, bytes):
            raise NoLinkError(link)
        if link.is_native:
            encode = cluster.pool.requests.encode
            options = [b"DIGESTS", *imported] if self._with_digests else []
            requests = [encode(b"_COVERAGE"), *requests, encode(b"_COVERAGE", *options)]
        assumed = self._slots_of(node)
        if is_fenced := link in self._fenced and bool(imported or node not in self.asked_twice):
            self._fenced.remove(link)
            requests.append(cluster.pool.requests.unfence)
        is_read = not cluster.is_write
        replies = await link.call(b"".join(requests), len(requests), is_read=is_read) if requests else [OK]
        if replies is None:
            raise NoLinkError(UNKNOWN if cluster.is_write and self._requests else None)
        checked([reply for reply in replies if reply != self._harmless])
        self.has_run = True
        if is_fenced and replies.pop() != ONE:
            self._has_lost_importer |= bool(imported)
            raise NoLinkError  # the fence has expired
        if not link.is_native:
            return _Part(replies[0], assumed & self._slots_of(node), {}, None, array([]))
        check_room(replies[-1:])
        before, (after, pairs, key_count, digests) = elements(replies[0])[0], elements(replies[-1])
        slots = SlotSet.from_bitmap(text(before)) if before == after else SlotSet()
        migrating = {text(slot): text(target).decode() for slot, target in map(elements, elements(pairs))}
        return _Part(replies[1], slots, migrating, int(key_count[1:]), exempted(digests))

    def _slots_of(self, node: Address) -> SlotSet:
        member = self._cluster.topology.member_at(node)
        return SlotSet() if member is None else member.slots


@gathers(b"DBSIZE")
async def _dbsize(cluster: ClusterClient, argv: list[bytes]) -> bytes:
    sweep = _Sweep(cluster, argv, with_digests=True)
    digests = [part.digests for part in await sweep.complete()]
    check_room(digests)
    moving = {digest for each in digests for digest in elements(each)}
    counts = [int(part.reply[1:]) if part.key_count is None else part.key_count for part in sweep.owners]
    return integer(sum(counts) + len(moving))


@gathers(b"KEYS")
async def _keys(cluster: ClusterClient, argv: list[bytes]) -> bytes:
    return union_of([part.reply for part in await _Sweep(cluster, argv).complete()])


@gathers(b"RANDOMKEY")
async def _randomkey(cluster: ClusterClient, argv: list[bytes]) -> bytes:
    parts = [part for part in await _Sweep(cluster, argv).complete() if part.reply != cluster.encoder.null]
    if not parts:
        return cluster.encoder.null
    weights = [part.key_count or 0 for part in parts]
    return random.choices(parts, weights if all(weights) else None)[0].reply


@gathers(b"FLUSHDB", b"FLUSHALL")
async def _flush(cluster: ClusterClient, argv: list[bytes]) -> bytes:
    return (await change_every_shard(cluster, argv))[0]


async def change_every_shard(cluster: ClusterClient, argv: list[bytes], harmless: bytes = b"") -> list[bytes]:
    """Runs a request that may be repeated. Raises PartFailedError for any error but `harmless`.

    Each attempt waits until all shards answer, so that an outage does not flush the others again and again.
    """
    check, change = _Sweep(cluster, []), _Sweep(cluster, argv, harmless=harmless)
    replies: list[bytes] = []
    await check.complete()
    change.asked_twice = check.asked_twice
    try:
        while True:
            is_complete = await change.attempt()
            replies += [part.reply for part in change.owners]
            if is_complete:
                return replies
            await check.pause()
            await check.complete()
    except PartFailedError as failed:
        if change.has_run and not failed.reply.startswith(b"-UNCONFIRMED"):
            raise PartFailedError(_PARTLY_DONE + failed.reply[1:]) from None
        raise
