"""Commands that are sent to all shards or nodes, and whose replies are combined.

None of them is atomic. If a part fails, its error is the reply.
"""

from __future__ import annotations

import random
from collections.abc import Awaitable, Callable
from typing import NamedTuple

from node.proxy.commands import gathers
from node.proxy.courier import Courier, Parcel
from node.proxy.frames import elements
from node.proxy.pool import Pool
from node.proxy.topology import Topology
from node.resp.encode import OK, Encoder, array, bulk, command, integer


class Cluster(NamedTuple):
    """The cluster as one client sees it. `is_write` describes the current request."""

    courier: Courier
    pool: Pool
    topology: Topology
    encoder: Encoder
    is_write: bool

    async def ask_slots(self, requests: dict[int, list[bytes]]) -> list[bytes]:
        """Raises PartFailedError."""
        parcels = [Parcel(slot, command(argv), self.is_write) for slot, argv in requests.items()]
        return checked(await self.courier.deliver_all(self.pool, parcels))

    async def ask_shards(self, argv: list[bytes]) -> list[bytes]:
        """Raises PartFailedError."""
        return await self.ask_slots(dict.fromkeys(self.topology.shard_slots() or [0], argv))

    async def try_everyone(self, argv: list[bytes]) -> list[bytes]:
        return await self.courier.try_all(self.pool, self.topology.everyone(), command(argv))


Gather = Callable[[Cluster, list[bytes]], Awaitable[bytes]]


class PartFailedError(Exception):
    def __init__(self, reply: bytes) -> None:
        super().__init__(reply)
        self.reply = reply


def checked(replies: list[bytes]) -> list[bytes]:
    """An error that leaves the outcome open is the one to report."""
    errors = [reply for reply in replies if reply.startswith(b"-")]
    if errors:
        raise PartFailedError(max(errors, key=lambda error: error.startswith(b"-UNCONFIRMED")))
    return replies


def _number(reply: bytes) -> int:
    return int(reply[1:])


@gathers(b"FLUSHDB", b"FLUSHALL")
async def _first(cluster: Cluster, argv: list[bytes]) -> bytes:
    return (await cluster.ask_shards(argv))[0]


@gathers(b"SCRIPT|SHOW", b"FUNCTION|LIST", b"FUNCTION|DUMP")
@gathers(
    b"FT.CREATE", b"FT.ALTER", b"FT.DROPINDEX", b"FT.DROP", b"FT.ALIASADD", b"FT.ALIASUPDATE", b"FT.ALIASDEL",
    b"FT.SYNUPDATE", b"FT.DICTADD", b"FT.DICTDEL",
)  # fmt: skip
async def _of_one_shard(cluster: Cluster, argv: list[bytes]) -> bytes:
    """Any primary passes a change of an index on to the others, but this node may be a replica."""
    return (await cluster.ask_slots({0: argv}))[0]


@gathers(b"SCRIPT|LOAD", b"SCRIPT|FLUSH")
async def _everywhere(cluster: Cluster, argv: list[bytes], *, with_replicas: bool = True) -> bytes:
    """Nodes without slots may get some later. They are not waited for if they cannot be reached."""
    reply = await _first(cluster, argv)
    others = cluster.topology.others(with_replicas=with_replicas)
    await cluster.courier.try_all(cluster.pool, others, command(argv))
    return reply


@gathers(b"FUNCTION|LOAD", b"FUNCTION|DELETE", b"FUNCTION|FLUSH", b"FUNCTION|RESTORE")
async def _on_all_primaries(cluster: Cluster, argv: list[bytes]) -> bytes:
    return await _everywhere(cluster, argv, with_replicas=False)


@gathers(b"DBSIZE")
async def _dbsize(cluster: Cluster, argv: list[bytes]) -> bytes:
    return integer(sum(map(_number, await cluster.ask_shards(argv))))


@gathers(b"KEYS")
async def _keys(cluster: Cluster, argv: list[bytes]) -> bytes:
    return union_of(await cluster.ask_shards(argv))


def union_of(replies: list[bytes]) -> bytes:
    return array(list(dict.fromkeys([name for reply in replies for name in elements(reply)])))


@gathers(b"RANDOMKEY")
async def _randomkey(cluster: Cluster, argv: list[bytes]) -> bytes:
    slots = cluster.topology.shard_slots() or [0]
    dbsize = [cluster.pool.requests.name(b"DBSIZE")]
    sizes = list(map(_number, await cluster.ask_slots(dict.fromkeys(slots, dbsize))))
    slot = random.choices(slots, sizes)[0] if any(sizes) else slots[0]
    return (await cluster.ask_slots({slot: argv}))[0]


@gathers(b"SCRIPT|EXISTS")
async def _least(cluster: Cluster, argv: list[bytes]) -> bytes:
    return least_of(await cluster.ask_shards(argv))


def least_of(replies: list[bytes]) -> bytes:
    """Of numbers, or of each number in arrays."""
    if replies[0].startswith(b":"):
        return min(replies, key=_number)
    return array([min(numbers, key=_number) for numbers in zip(*map(elements, replies), strict=True)])


@gathers(b"SCRIPT|KILL", b"FUNCTION|KILL")
async def _kill(cluster: Cluster, argv: list[bytes]) -> bytes:
    replies = await cluster.try_everyone(argv)
    return OK if OK in replies else min(replies, key=lambda reply: reply.startswith(b"-NOTBUSY"), default=OK)


@gathers(b"ROLE")
async def _role(_cluster: Cluster, _argv: list[bytes]) -> bytes:
    return array([bulk(b"master"), integer(0), array([])])
