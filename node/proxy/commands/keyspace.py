"""DBSIZE, KEYS, RANDOMKEY, FLUSHDB and FLUSHALL over all shards."""

import random

from node.proxy.commands.sweep import Sweep, change_every_shard
from node.proxy.forwarding.frames import elements
from node.proxy.sessions.gathering import ClusterClient, check_room, union_of
from node.proxy.sessions.handlers import gathers
from node.resp.encode import integer


@gathers(b"DBSIZE")
async def _dbsize(cluster: ClusterClient, argv: list[bytes]) -> bytes:
    """An interrupted MIGRATE leaves keys on both nodes, so those of moving slots are counted by digest."""
    answers = await Sweep(cluster, argv, with_digests=True).run()
    digests = [each.digests for each in answers]
    check_room(digests)
    moving = {digest for each in digests for digest in elements(each)}
    owners = [each for each in answers if each.slots]
    counts = [int(each.reply[1:]) if each.key_count is None else each.key_count for each in owners]
    return integer(sum(counts) + len(moving))


@gathers(b"KEYS")
async def _keys(cluster: ClusterClient, argv: list[bytes]) -> bytes:
    return union_of([each.reply for each in await Sweep(cluster, argv).run()])


@gathers(b"RANDOMKEY")
async def _randomkey(cluster: ClusterClient, argv: list[bytes]) -> bytes:
    answers = [each for each in await Sweep(cluster, argv).run() if each.reply != cluster.encoder.null]
    if not answers:
        return cluster.encoder.null
    weights = [each.key_count or 0 for each in answers]
    return random.choices(answers, weights if all(weights) else None)[0].reply


@gathers(b"FLUSHDB", b"FLUSHALL")
async def _flush(cluster: ClusterClient, argv: list[bytes]) -> bytes:
    return (await change_every_shard(cluster, argv, uses_keys=True))[0]
