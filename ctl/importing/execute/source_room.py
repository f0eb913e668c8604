"""Foresees what an import could make its source evict keys for. It reads no value."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from functools import partial

import trio

from ctl.execute.call import call_each
from ctl.execute.dump_batches import plan_dumps
from ctl.execute.fleet import Fleet, concurrently
from ctl.execute.flushes import read_info
from ctl.execute.scan import Scan
from ctl.importing.execute.run import HOW_TO_IGNORE, SCAN_KEYS, ImportOptions
from ctl.plan.read_room import (
    backlog_risks,
    may_lack_room,
    notification_risks,
    read_risks,
    require_no_risks,
    room_bytes,
)
from ctl.snapshot import Address
from ctl.sources.plan.origin import databases_to_scan
from node.resp.client import LinkError, ReplyError

MEASURE_S = 5.0
_LOWER_LIMIT = "For the latter, set the hard pubsub limit in client-output-buffer-limit below that room."


async def eviction_risks(fleet: Fleet, order: ImportOptions, nodes: Iterable[Address]) -> list[str]:
    """Warnings. Raises PlanError if an eviction is likely."""
    risks: list[str] = []

    async def one(node: Address) -> None:
        info = await read_info(fleet, node)
        if not order.scans:
            risks.extend(_accepted(order, info, backlog_risks(node, info)))
        if order.mode != "copy" and may_lack_room(node, info):
            risks.extend(await _value_risks(fleet, order, node, info))
        if order.scans and order.follows:
            risks.extend(await _subscription_risks(fleet, order, node, info))

    await concurrently(partial(one, node) for node in nodes)
    return sorted(risks)


def _accepted(order: ImportOptions, info: Mapping[str, str], risks: list[str]) -> list[str]:
    if not order.into.ignore_maxmemory:
        require_no_risks(info, risks, HOW_TO_IGNORE)
    return risks


async def _subscription_risks(
    fleet: Fleet, order: ImportOptions, node: Address, info: Mapping[str, str]
) -> list[str]:
    """The node drops a subscriber at its output limit, so a limit within the room removes the risk."""
    if not (risks := notification_risks(node, info)):
        return []
    [answer] = await call_each(fleet, [node], ("CONFIG", "GET", "client-output-buffer-limit"))
    match answer.reply:
        case [_, bytes(limits)] if hard := re.search(rb"pubsub (\d+)", limits):
            if 0 < int(hard[1]) < (room_bytes(node, info) or 0):
                return []
    if not order.into.ignore_maxmemory:
        require_no_risks(info, risks, f"{_LOWER_LIMIT} {HOW_TO_IGNORE}")
    return risks


async def _value_risks(
    fleet: Fleet, order: ImportOptions, node: Address, info: Mapping[str, str]
) -> list[str]:
    """Names one of the selected keys that the node measures within `MEASURE_S`."""
    unknown = read_risks(
        node, info, "values of unknown size", int(info["used_memory"]), "allow MEMORY USAGE."
    )
    risks, deadline = list[str](), trio.current_time() + MEASURE_S
    try:
        for db in databases_to_scan(info):
            if order.selection.target_db(db) is None:
                continue
            async for page in Scan(partial(fleet.call, node, db=db), SCAN_KEYS):
                if keys := [*filter(order.selection.matches, page)]:
                    plan = await plan_dumps(node, partial(fleet.pipeline, node, db=db), db, keys)
                    if plan.risks:
                        risks, _ = plan.worst_risk
                        return _accepted(order, info, risks) if order.scans else risks
                    if plan.lacks_usages:
                        risks = unknown
                if trio.current_time() > deadline or (risks and not order.scans):  # STRLEN resets idle times
                    return risks
    except ReplyError:
        return unknown
    except LinkError:
        pass  # the import reports this
    return risks
