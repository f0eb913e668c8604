"""Collects the vitals of every node; only this module builds an `Examination`.

The rate of the replication stream comes from two readings of its offset. `ctl.memory.execute` samples the
keys meanwhile.

Facts that a node lacks, or denies to this user, are left out, as in `ctl.execute.inspection`.
Sources: the pages of SLOWLOG GET, COMMANDLOG GET and ACL GETUSER.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import partial

import trio

from ctl.doctor.plan.facts import NO_VITALS, Examination, LargeCommand, NodeVitals, SlowCommand
from ctl.execute.fleet import Fleet, concurrently
from ctl.execute.inspection import inspect
from ctl.inspection import Inspection, NodeFacts, parse_time_ms
from ctl.memory.execute import sample_keys
from ctl.memory.plan import MemoryScan
from ctl.snapshot import Address, NodeView, parse_info
from node.resp.client import LinkError, Reply

LOGGED_ENTRIES = 128
RATE_WINDOW_S = 1.0


async def examine(fleet: Fleet, seeds: Iterable[Address], *, sample: int | None) -> Examination:
    """The cluster of `seeds`, with a `sample` as in `sample_keys`. Raises UnreachableError."""
    return await examination_of(fleet, await inspect(fleet, seeds, count_keys=False), sample=sample)


async def examination_of(fleet: Fleet, inspected: Inspection, *, sample: int | None) -> Examination:
    """Like `examine`, for nodes that are already inspected."""
    vitals: dict[str, NodeVitals] = {}

    async def one(view: NodeView) -> None:
        node_id = view.myself.node_id
        try:
            vitals[node_id] = await _vitals(fleet, view, inspected.facts_of(view))
        except LinkError:
            vitals[node_id] = NO_VITALS

    scan = MemoryScan()
    sampling = partial(sample_keys, fleet, inspected.snapshot, scan, sample)
    await concurrently([*(partial(one, view) for view in inspected.snapshot.views), sampling])
    return Examination(inspected, vitals, scan)


async def _vitals(fleet: Fleet, view: NodeView, facts: NodeFacts) -> NodeVitals:
    begun_s = trio.current_time()
    now, slow, requests, replies, user, threads, replication = await fleet.pipeline(
        view.address,
        [
            ("TIME",),
            ("SLOWLOG", "GET", LOGGED_ENTRIES),
            ("COMMANDLOG", "GET", LOGGED_ENTRIES, "large-request"),
            ("COMMANDLOG", "GET", LOGGED_ENTRIES, "large-reply"),
            ("ACL", "GETUSER", "default"),
            ("INFO", "threads"),
            ("INFO", "replication"),
        ],
    )
    now_ms = parse_time_ms(now)
    large = (*large_commands(requests, now_ms), *large_commands(replies, now_ms, are_replies=True))
    rate: float | None = None
    if view.myself.is_primary:
        await trio.sleep_until(begun_s + RATE_WINDOW_S)
        later = await fleet.call(view.address, "INFO", "replication")
        rate = written_bytes_per_s(replication, later, trio.current_time() - begun_s)
    of_threads = parse_info(threads.decode(errors="replace")) if isinstance(threads, bytes) else {}
    return NodeVitals(is_open(user, facts), slow_commands(slow, now_ms), large, rate, of_threads)


def written_bytes_per_s(before: Reply, after: Reply, elapsed_s: float) -> float | None:
    """Computes the rate of the replication stream from two replies of INFO replication."""
    offsets = [
        parse_info(reply.decode(errors="replace")).get("master_repl_offset", "")
        for reply in (before, after)
        if isinstance(reply, bytes)
    ]
    if len(offsets) < 2 or not all(offset.isdecimal() for offset in offsets):
        return None
    return max(0, int(offsets[1]) - int(offsets[0])) / elapsed_s


def is_open(user: Reply, facts: NodeFacts) -> bool | None:
    """Whether the default user needs no password: from ACL GETUSER, or requirepass before Redis 6."""
    if isinstance(user, list):
        pairs = dict(zip(map(_bytes, user[::2]), user[1::2], strict=False))
        flags = pairs.get(b"flags")
        return {b"on", b"nopass"} <= set(map(_bytes, flags)) if isinstance(flags, list) else None
    required = (facts.config or {}).get("requirepass")
    return None if required is None else required == ""


def slow_commands(reply: Reply, now_ms: int | None) -> tuple[SlowCommand, ...] | None:
    if not isinstance(reply, list) or now_ms is None:
        return None
    return tuple(SlowCommand(*entry) for entry in _logged(reply, now_ms))


def large_commands(
    reply: Reply, now_ms: int | None, *, are_replies: bool = False
) -> tuple[LargeCommand, ...]:
    """Parses COMMANDLOG GET; empty if the node has no such log."""
    if not isinstance(reply, list) or now_ms is None:
        return ()
    return tuple(LargeCommand(name, size, are_replies, age_s) for name, size, age_s in _logged(reply, now_ms))


def _logged(entries: list[Reply], now_ms: int) -> Iterator[tuple[str, int, int]]:
    """Name, cost and age in seconds of each entry."""
    for entry in entries:
        match entry:
            case [int(), int(when_s), int(cost), [bytes(name), *_], *_]:
                yield name.decode(errors="replace").upper(), cost, max(0, now_ms // 1000 - when_s)


def _bytes(reply: Reply) -> bytes:
    return reply if isinstance(reply, bytes) else b""
