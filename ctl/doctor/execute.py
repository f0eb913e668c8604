"""Collects the vitals of every node; only this module builds an `Examination`.

Rates come from two readings of a counter. `ctl.memory.execute` samples the keys afterwards, so that its
commands do not count as load.

Facts that a node lacks, or denies to this user, are left out, as in `ctl.core.execute.read.inspection`.
Sources: the pages of SLOWLOG GET, COMMANDLOG GET and ACL GETUSER.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from functools import partial

import trio

from ctl.core.execute.connect.fleet import Fleet, concurrently
from ctl.core.execute.read.inspection import inspect
from ctl.doctor.plan.balance import busiest, fullest
from ctl.doctor.plan.facts import NO_VITALS, Examination, LargeCommand, NodeVitals, SlowCommand
from ctl.errors import CtlError
from ctl.inspection import Inspection, NodeFacts, parse_time_ms
from ctl.memory.execute import sample_keys
from ctl.slots.execute.loads import Measure, loads_of
from ctl.snapshot import Address, ClusterSnapshot, Member, NodeView, parse_info
from node.resp.client import LinkError, Reply, ReplyError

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

    snapshot = inspected.snapshot
    await concurrently([partial(one, view) for view in snapshot.views])
    found = Examination(inspected, vitals)
    if (busy := busiest(found)) and (before := await _slot_loads(fleet, snapshot, busy.primary, "ops")):
        await trio.sleep(RATE_WINDOW_S)
        after = await _slot_loads(fleet, snapshot, busy.primary, "ops")
        grown = {slot: max(0, load - before.get(slot, load)) for slot, load in after.items()}
        found = replace(found, busy_slots=grown)
    if full := fullest(found):
        found = replace(found, full_slots=await _slot_loads(fleet, snapshot, full.primary, "memory"))
    await sample_keys(fleet, snapshot, found.scan, sample)
    return found


async def _slot_loads(
    fleet: Fleet, snapshot: ClusterSnapshot, primary: Member, measure: Measure
) -> dict[int, float]:
    """The primary's load by slot; empty if it does not report it."""
    try:
        return await loads_of(fleet, snapshot, measure, only=primary)
    except CtlError, ReplyError:
        return {}


async def _vitals(fleet: Fleet, view: NodeView, facts: NodeFacts) -> NodeVitals:
    begun_s = trio.current_time()
    now, slow, requests, replies, user, threads, tls, replication, stats = await fleet.pipeline(
        view.address,
        [
            ("TIME",),
            ("SLOWLOG", "GET", LOGGED_ENTRIES),
            ("COMMANDLOG", "GET", LOGGED_ENTRIES, "large-request"),
            ("COMMANDLOG", "GET", LOGGED_ENTRIES, "large-reply"),
            ("ACL", "GETUSER", "default"),
            ("INFO", "threads"),
            ("INFO", "tls"),
            ("INFO", "replication"),
            ("INFO", "stats"),
        ],
    )
    now_ms = parse_time_ms(now)
    large = (*large_commands(requests, now_ms), *large_commands(replies, now_ms, are_replies=True))
    rate = commands = None
    if view.myself.is_primary:
        await trio.sleep_until(begun_s + RATE_WINDOW_S)
        later = await fleet.pipeline(view.address, [("INFO", "replication"), ("INFO", "stats")])
        elapsed_s = trio.current_time() - begun_s
        rate = written_bytes_per_s(replication, later[0], elapsed_s)
        commands = commands_per_s(stats, later[1], elapsed_s)
    return NodeVitals(
        is_open(user, facts),
        slow_commands(slow, now_ms),
        large,
        rate,
        _fields(threads),
        commands,
        _fields(tls),
    )


def _fields(info: Reply) -> Mapping[str, str]:
    return parse_info(_bytes(info).decode(errors="replace"))


def written_bytes_per_s(before: Reply, after: Reply, elapsed_s: float) -> float | None:
    """Computes the rate of the replication stream from two replies of INFO replication."""
    return _rate("master_repl_offset", before, after, elapsed_s)


def commands_per_s(before: Reply, after: Reply, elapsed_s: float) -> float | None:
    """Computes the rate of commands from two replies of INFO stats, without those passed to other nodes."""
    total = _rate("total_commands_processed", before, after, elapsed_s)
    forwarded = _rate("proxy_forwarded_requests", before, after, elapsed_s) or 0
    return None if total is None else max(0, total - forwarded)


def _rate(counter: str, before: Reply, after: Reply, elapsed_s: float) -> float | None:
    values = [
        parse_info(reply.decode(errors="replace")).get(counter, "")
        for reply in (before, after)
        if isinstance(reply, bytes)
    ]
    if len(values) < 2 or not all(value.isdecimal() for value in values):
        return None
    return max(0, int(values[1]) - int(values[0])) / elapsed_s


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
