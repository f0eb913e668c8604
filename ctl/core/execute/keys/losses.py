"""Notices that a server has lost keys during one long copy or comparison, which reads no key twice."""

from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import NamedTuple

from ctl.core.execute.connect.call import read_info
from ctl.core.execute.connect.fleet import Fleet, concurrently
from ctl.core.plan.loss_signs import (
    FLUSHES,
    OF_SOME_DATABASES,
    calls_in,
    has_reset_statistics,
    has_skipped_writes,
    is_stale,
)
from ctl.snapshot import Address


class PossibleLoss(NamedTuple):
    """A sign that a server has lost keys.

    Unless it `is_of_all` databases, no counter says in which one.

    If it `is_hidden`, the counters do not even say whether there was one.
    """

    text: str
    is_of_all: bool
    is_hidden: bool = False


@asynccontextmanager
async def noting_losses(fleet: Fleet, nodes: Sequence[Address]) -> AsyncIterator[list[PossibleLoss]]:
    """Yields a list that, once the block has ended, names the nodes that may have lost keys during it."""
    losses: list[PossibleLoss] = []
    infos: dict[Address, Mapping[str, str]] = {node: {} for node in nodes}

    async def look(node: Address) -> None:
        infos[node] = await read_info(fleet, node)

    await concurrently(partial(look, node) for node in nodes)
    before = dict(infos)
    yield losses
    await concurrently(partial(look, node) for node in nodes)
    for node, now in infos.items():
        if not before[node]:  # it was down already
            continue
        if now.get("run_id") != before[node].get("run_id"):
            text = f"{node} has stopped or restarted meanwhile"
            losses.append(PossibleLoss(text, is_of_all=True))
            continue
        if _has_left_history(before[node], now):
            text = f"{node} may have replaced its data in a full sync meanwhile"
            losses.append(PossibleLoss(text, is_of_all=True))
        for name in sorted(FLUSHES | OF_SOME_DATABASES):
            if calls_in(now, [name]) > calls_in(before[node], [name]):
                text = f"{node} has received {name.upper().replace('|', ' ')} meanwhile"
                losses.append(PossibleLoss(text, is_of_all=name not in OF_SOME_DATABASES))
        if has_reset_statistics(before[node], now):
            text = f"{node} has received CONFIG RESETSTAT meanwhile, which can hide a flush"
            losses.append(PossibleLoss(text, is_of_all=False, is_hidden=True))


def _has_left_history(before: Mapping[str, str], now: Mapping[str, str]) -> bool:
    """Whether a full sync may have replaced the node's keys, or is about to, as on a demoted primary.

    A primary's replication ID says nothing, since it changes with the backlog. A new second ID says that it
    has been a replica in between.
    """
    was_replica, is_replica = (info.get("role") == "slave" for info in (before, now))
    if is_stale(now) and not was_replica:
        return True
    if was_replica and is_replica and has_skipped_writes(before, now):
        return True
    if not (was_replica or is_replica):
        former_id = now.get("master_replid2", "")
        return bool(former_id.strip("0")) and former_id != before.get("master_replid2")
    continued = now.get("master_replid"), now.get("master_replid2")
    return before.get("master_replid") not in continued
