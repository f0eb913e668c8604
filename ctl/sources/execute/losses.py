"""Notices that a server has lost keys during one long copy or comparison, which reads no key twice."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager

from ctl.backup.plan.selection import KeySelection
from ctl.errors import CtlError
from ctl.execute.call import call_each
from ctl.execute.fleet import Fleet
from ctl.snapshot import Address, parse_info
from ctl.sources.plan.origin import FLUSHES, OF_SOME_DATABASES, calls_in


@asynccontextmanager
async def requiring_no_loss(
    fleet: Fleet, nodes: Sequence[Address], selection: KeySelection, notes: list[str]
) -> AsyncIterator[None]:
    """Raises CtlError if a node stops, restarts or is flushed during the block.

    With --db, other applications may flush databases of their own at any time, so that only adds a note.
    """
    before = await _infos(fleet, nodes)
    yield
    for node, now in (await _infos(fleet, nodes)).items():
        if not before[node]:  # it was down already
            continue
        if now.get("run_id") != before[node].get("run_id"):
            raise CtlError(f"{node} has stopped or restarted meanwhile, so keys may be missing")
        for name in sorted(FLUSHES | OF_SOME_DATABASES):
            if calls_in(now, [name]) > calls_in(before[node], [name]):
                text = f"{node} has received {name.upper().replace('|', ' ')} meanwhile"
                if not (selection.databases and name in OF_SOME_DATABASES):
                    raise CtlError(f"{text}, so keys may be missing")
                notes.append(f"{text}. If that was for a selected database, keys may be missing.")


async def _infos(fleet: Fleet, nodes: Sequence[Address]) -> dict[Address, Mapping[str, str]]:
    return {
        each.node: parse_info(each.reply.decode(errors="replace")) if isinstance(each.reply, bytes) else {}
        for each in await call_each(fleet, nodes, ("INFO", "all"))
    }
