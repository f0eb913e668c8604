"""Holds back transactions across shards, so that the shards can be cut between them.

A fence waits for the transactions that have reserved slots at a primary, and keeps new ones out. While every
primary has one, each transaction has run on all its shards or on none. Fences are raised in the order of node
IDs, as reservations are, so nothing waits in a circle. Each ends with its lease or its connection, so a ctl
that hangs or dies delays clients only briefly. Redis and Valkey take no part in such transactions.
"""

from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial

import trio

from ctl.backup.plan.archive.following import is_shoal
from ctl.core.execute.connect.fleet import Fleet, concurrently
from ctl.snapshot import Address, Member
from node.resp.client import LinkError, Reply, ReplyError

LEASE_MS = 500
LEASE_MS_PER_NODE = 10
_LANE = 3


@dataclass
class Fence:
    """`failure` says why a transaction may have got through. It is complete when the block has ended."""

    failure: str = ""


@asynccontextmanager
async def fenced(fleet: Fleet, primaries: Iterable[Member], lease_ms: int = LEASE_MS) -> AsyncIterator[Fence]:
    nodes = sorted((each for each in primaries if is_shoal(each)), key=lambda each: each.node_id)
    lease_ms, fence = lease_ms + LEASE_MS_PER_NODE * len(nodes), Fence()
    raised: list[Address] = []

    async def ask(node: Address, duration_ms: int) -> Reply:
        try:
            command = ("REPLCONF", "FENCE", duration_ms)
            return (await fleet.pipeline(node, [command], lane=_LANE, timeout_s=2 * lease_ms / 1000))[0]
        except (LinkError, ReplyError) as error:
            return ReplyError(f"ERR {error}")

    async def lower(node: Address) -> None:
        if await ask(node, 0) != 1:
            fence.failure = fence.failure or f"{node} could not hold back transactions for long enough"

    try:
        for node in nodes if len(nodes) > 1 else ():
            assert node.address is not None, "its server is known"
            reply = await ask(node.address, lease_ms)
            if isinstance(reply, ReplyError):
                fence.failure = (
                    f"{node.name} did not hold back transactions: {reply.text.removeprefix('ERR ')}"
                )
                break
            raised.append(node.address)
        yield fence
    finally:
        with trio.CancelScope(shield=True):
            await concurrently(partial(lower, node) for node in raised)
