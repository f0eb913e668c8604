"""Commands that are sent to all shards or nodes, and whose replies are combined.

None of them is atomic. If a part fails, its error is the reply.
"""

from __future__ import annotations

import random
import re
from collections import Counter
from collections.abc import Awaitable, Callable
from typing import NamedTuple

from node.proxy.commands import gathers
from node.proxy.courier import Courier, Parcel
from node.proxy.frames import elements, text
from node.proxy.pool import Pool
from node.proxy.topology import SELF, Topology
from node.resp.encode import OK, Encoder, array, bulk, command, integer

INFO_TIMEOUT_S = 1.0
_AS_ONE_SERVER = (
    (re.compile(rb"^(redis_mode|server_mode):cluster", re.M), rb"\1:standalone"),
    (re.compile(rb"^cluster_enabled:1", re.M), b"cluster_enabled:0"),
    (
        re.compile(rb"^role:slave\r\n((master|slave|replica|total_disconnect)_.*\n)*", re.M),
        b"role:master\r\n",
    ),
)
_KEYSPACE = re.compile(rb"(?<=# Keyspace\r\n)(db.*\n)*")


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


@gathers(b"SCRIPT|LOAD", b"SCRIPT|FLUSH", b"FT.CONFIG")
async def _everywhere(cluster: Cluster, argv: list[bytes], *, with_replicas: bool = True) -> bytes:
    """Nodes without slots may get some later. They are not waited for if they cannot be reached."""
    reply = await _first(cluster, argv)
    others = cluster.topology.others(with_replicas=with_replicas)
    await cluster.courier.try_all(cluster.pool, others, command(argv))
    return reply


@gathers(b"FUNCTION|LOAD", b"FUNCTION|DELETE", b"FUNCTION|FLUSH", b"FUNCTION|RESTORE")
async def _on_all_primaries(cluster: Cluster, argv: list[bytes]) -> bytes:
    return await _everywhere(cluster, argv, with_replicas=False)


@gathers(b"CONFIG|SET")
async def _config_set(cluster: Cluster, argv: list[bytes]) -> bytes:
    if {arg.lower() for arg in argv[2::2]} != {b"notify-keyspace-events"}:
        return (
            b"-ERR On a proxy port, CONFIG SET takes only notify-keyspace-events. "
            b"Use 'ctl cluster set-config' for the rest.\r\n"
        )
    return await _everywhere(cluster, argv)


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


@gathers(b"PUBSUB|CHANNELS")
async def _channels(cluster: Cluster, argv: list[bytes]) -> bytes:
    return union_of(checked(await cluster.try_everyone(argv)))


@gathers(b"PUBSUB|NUMSUB")
async def _numsub(cluster: Cluster, argv: list[bytes]) -> bytes:
    counts = [elements(reply)[1::2] for reply in checked(await cluster.try_everyone(argv))]
    sums = [integer(sum(_number(each[at]) for each in counts)) for at in range(len(argv) - 2)]
    return array([part for name, count in zip(argv[2:], sums, strict=True) for part in (bulk(name), count)])


@gathers(b"ROLE")
async def _role(_cluster: Cluster, _argv: list[bytes]) -> bytes:
    return array([bulk(b"master"), integer(0), array([])])


@gathers(b"INFO")
async def _info(cluster: Cluster, argv: list[bytes]) -> bytes:
    """This node's, as if it were a single primary. Health checks send it, so it waits for no shard."""
    courier, pool = cluster.courier, cluster.pool
    own = checked(await courier.try_all(pool, [SELF], command(argv)) or [b"-ERR Out of descriptors\r\n"])
    report = text(own[0])
    for pattern, replacement in _AS_ONE_SERVER:
        report = pattern.sub(replacement, report)
    if _KEYSPACE.search(report):
        request = command([argv[0], b"keyspace"])
        replies = await courier.try_all(pool, cluster.topology.primaries(), request, INFO_TIMEOUT_S)
        report = _KEYSPACE.sub(_keyspace([text(reply) for reply in checked(replies)]), report)
    return cluster.encoder.verbatim(report)


def _keyspace(reports: list[bytes]) -> bytes:
    totals: dict[int, Counter[bytes]] = {}
    for index, line in re.findall(rb"^db(\d+):(\S+)", b"".join(reports), re.M):
        fields = {name: int(value) for name, value in re.findall(rb"(\w+)=(\d+)", line)}
        fields[b"avg_ttl"] *= fields[b"expires"]
        totals.setdefault(int(index), Counter()).update(fields)
    lines = []
    for index, total in sorted(totals.items()):
        total[b"avg_ttl"] //= max(total[b"expires"], 1)
        lines.append(b"db%d:%b\r\n" % (index, b",".join([b"%b=%d" % field for field in total.items()])))
    return b"".join(lines)
