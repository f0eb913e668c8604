"""Notices that a server has lost keys during one long copy or comparison, which reads no key twice."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import NamedTuple

from ctl.execute.call import call_each
from ctl.execute.fleet import Fleet
from ctl.snapshot import Address, parse_info
from ctl.sources.plan.origin import FLUSHES, OF_SOME_DATABASES, calls_in


class PossibleLoss(NamedTuple):
    """Unless it `is_of_all` databases, no counter says which one it has hit."""

    text: str
    is_of_all: bool


@asynccontextmanager
async def noting_losses(fleet: Fleet, nodes: Sequence[Address]) -> AsyncIterator[list[PossibleLoss]]:
    """When the block has ended, the list says which nodes have stopped, restarted or been flushed in it."""
    before, losses = await _infos(fleet, nodes), list[PossibleLoss]()
    yield losses
    for node, now in (await _infos(fleet, nodes)).items():
        if not before[node]:  # it was down already
            continue
        if now.get("run_id") != before[node].get("run_id"):
            losses.append(PossibleLoss(f"{node} has stopped or restarted meanwhile", is_of_all=True))
            continue
        for name in sorted(FLUSHES | OF_SOME_DATABASES):
            if calls_in(now, [name]) > calls_in(before[node], [name]):
                text = f"{node} has received {name.upper().replace('|', ' ')} meanwhile"
                losses.append(PossibleLoss(text, is_of_all=name not in OF_SOME_DATABASES))


async def _infos(fleet: Fleet, nodes: Sequence[Address]) -> dict[Address, Mapping[str, str]]:
    return {
        each.node: parse_info(each.reply.decode(errors="replace")) if isinstance(each.reply, bytes) else {}
        for each in await call_each(fleet, nodes, ("INFO", "all"))
    }
