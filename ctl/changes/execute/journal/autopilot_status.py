"""Publishes and reads the autopilot's status, and pauses it. Nothing here uses keys or needs writes.

Reports and holds are announcements, which end with their process. An autopilot publishes the state `acting`
and then looks for holds. A drill announces its hold and then looks for that state. So one sees the other.

A pause must outlive processes. Every node keeps it as a key pattern of a disabled ACL user, which FLUSHALL,
eviction, failovers and restores leave alone. A resume is a newer record in the same place, so a node that
missed it cannot bring the pause back. A running autopilot copies the latest record to nodes that lack it. It
only ever adds a pattern, and so cannot overwrite a record that arrives meanwhile.
"""

import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import partial

from ctl.changes.execute.journal.lock import LockOwner
from ctl.changes.plan.autopilot_status import (
    AutopilotStatus,
    Hold,
    PauseRecord,
    Report,
    encode,
    latest,
    next_record,
    parse_hold,
    parse_pause,
    parse_report,
)
from ctl.core.execute.connect.fleet import Credentials, Fleet, concurrently
from ctl.core.execute.connect.polling import Polling
from ctl.core.execute.read.announcements import Announcer, announcements_at, announcing
from ctl.core.execute.read.sharing import shares_users
from ctl.core.execute.read.users import save
from ctl.errors import CtlError, UnreachableError
from ctl.inspection import PAUSE_USER, parse_map, text_of
from ctl.local.execute.cluster import LocalCluster
from ctl.local.execute.save_state import save_state
from ctl.snapshot import FEW_NODES, Address, ClusterSnapshot
from ctl.text import listed
from node.resp.client import LinkError, ReplyError

REPORTS = "shoal-ctl:autopilot"
HOLDS = "shoal-ctl:hold"
REPORT_NODES = 3
PERMISSIONS = "The user needs the commands ACL, CLIENT, PUBSUB and SUBSCRIBE, and the channels shoal-ctl:*."


class Publisher:
    """Publishes a running autopilot's report, and tells whether it may act."""

    def __init__(self, announcer: Announcer) -> None:
        self.who = _who()
        self._announcer = announcer
        self._record: PauseRecord | None = None

    async def publish(self, snapshot: ClusterSnapshot, report: Report) -> str:
        """Keeps `report` on a few nodes until the next call. If none accepts it, returns the reason."""
        return await self._announcer.announce(_nodes(snapshot)[:REPORT_NODES], encode(report))

    async def reason_to_pause(self, fleet: Fleet, snapshot: ClusterSnapshot) -> str:
        """Describes the pause or the hold that forbids acting; empty if there is none.

        Also copies the latest pause or resume to nodes that lack it. Raises CtlError if no node can tell.
        """
        records = await _ask(_nodes(snapshot), partial(_record_at, fleet))
        records.require("tell whether the autopilot is paused")
        self._record = latest([self._record, *records.results.values()])
        if record := self._record:
            behind = [node for node, known in records.results.items() if known != record]
            await _ask(behind, partial(_store, fleet, record, "off"))
            if record.paused:
                return str(record)
        return min(map(str, await read_holds(fleet, records.results)), default="")


@asynccontextmanager
async def publishing(credentials: Credentials) -> AsyncIterator[Publisher]:
    """Gives a Publisher, whose report ends with the block."""
    async with announcing(credentials, REPORTS) as announcer:
        yield Publisher(announcer)


async def read_status(fleet: Fleet, snapshot: ClusterSnapshot) -> AutopilotStatus:
    """Reads the reports and the pause, as far as the user's permissions allow."""
    records = await _ask(_nodes(snapshot), partial(_record_at, fleet))
    record = latest(records.results.values())
    reports = await _reports(fleet, [*records.results, *records.refusals])
    return AutopilotStatus(reports, record if record and record.paused else None)


async def read_spares(fleet: Fleet, snapshot: ClusterSnapshot) -> set[Address]:
    """The spares of the autopilots that log in as ctl does. Another user could lure ctl's password away."""
    reports = await _reports(fleet, _nodes(snapshot), fleet.credentials.user or "default")
    return {Address.parse(spare) for report in reports for spare in report.spares}


async def read_holds(fleet: Fleet, nodes: Iterable[Address], topic: str = HOLDS) -> set[Hold]:
    """The holds that are announced on these nodes. Raises CtlError if none of them can tell."""
    holds = await _ask(nodes, partial(announcements_at, fleet, topic=topic))
    holds.require("tell whether a drill is running")
    return set(filter(None, (parse_hold(text) for texts in holds.results.values() for text in texts)))


@asynccontextmanager
async def holding_autopilot(
    credentials: Credentials,
    snapshot: ClusterSnapshot,
    purpose: str,
    on_wait: Callable[[str], None] = lambda _: None,
) -> AsyncIterator[None]:
    """Keeps autopilots from acting during the block. First waits for an action that has begun.

    Raises CtlError if an autopilot is running and no node accepts the hold.
    """
    nodes = _nodes(snapshot)
    async with announcing(credentials, HOLDS) as announcer:
        problem = await announcer.announce(nodes[:FEW_NODES], encode(Hold(_who(), purpose)))
        async with Fleet(credentials) as fleet:
            if problem and await _reports(fleet, nodes):
                raise CtlError(f"cannot hold off the autopilot: {problem}", PERMISSIONS)
            async for _ in Polling():
                if not (acting := [each for each in await _reports(fleet, nodes) if each.state == "acting"]):
                    break
                on_wait(f"the autopilot is making a change: {acting[0].reason}")
        yield


async def pause(fleet: Fleet, snapshot: ClusterSnapshot, local: LocalCluster | None = None) -> list[str]:
    """Keeps autopilots from starting changes until `unpause`.

    Returns sentences that the operator must see. Raises CtlError if no node stores the pause.
    """
    return await _set_paused(fleet, snapshot, local, paused=True)


async def unpause(fleet: Fleet, snapshot: ClusterSnapshot, local: LocalCluster | None = None) -> list[str]:
    """Ends a pause. Returns and raises like `pause`."""
    return await _set_paused(fleet, snapshot, local, paused=False)


async def _set_paused(
    fleet: Fleet, snapshot: ClusterSnapshot, local: LocalCluster | None, *, paused: bool
) -> list[str]:
    what = f"{'pause' if paused else 'resume'} the autopilot"
    records = await _ask(_nodes(snapshot), partial(_record_at, fleet))
    records.require(what)
    known = latest(records.results.values())
    if not paused and known is None and len(records.results) == len(snapshot.members):
        return ["It was not paused."]
    record = next_record(known, _who(), time.time(), paused=paused)
    stored = await _ask(records.results, partial(_store, fleet, record, "reset"))
    stored.require(what)
    notes = []
    if missed := [member.name for member in snapshot.members if member.address not in stored.results]:
        notes.append(f"Not stored on {listed(missed)}. The autopilot must reach one of the other nodes.")
    if local:
        own = [node for node in local.nodes if local.address(node) in stored.results]
        notes += await save_state(local, own, fleet)
    elif (problem := await _save(fleet, stored.results)) and paused:
        notes.append(f"The pause is lost if the autopilot and all nodes restart: {problem}.")
    if paused:
        acting = [each for each in await _reports(fleet, stored.results) if each.state == "acting"]
        notes += [f"The autopilot is stopping its current change: {each.reason}." for each in acting]
    return notes


async def _save(fleet: Fleet, nodes: Iterable[Address]) -> str:
    """Makes the nodes save their users. If none can, returns the reason."""

    async def one(node: Address) -> str:
        try:
            if not await shares_users(fleet, node):
                await save(fleet, node)
        except CtlError as error:
            return error.text
        return ""

    return min((await _ask(nodes, one)).results.values())


async def _record_at(fleet: Fleet, node: Address) -> PauseRecord | None:
    try:
        user = await fleet.call(node, "ACL", "GETUSER", PAUSE_USER)
    except ReplyError as error:
        if "unknown command" in error.text:  # without ACL, nobody can have stored a pause
            return None
        raise
    patterns = text_of(parse_map(user).get("keys")).split()
    return latest(parse_pause(pattern.removeprefix("~")) for pattern in patterns)


async def _store(fleet: Fleet, record: PauseRecord, first_rule: str, node: Address) -> None:
    await fleet.call(node, "ACL", "SETUSER", PAUSE_USER, first_rule, f"~{encode(record)}")


async def _reports(fleet: Fleet, nodes: Iterable[Address], user: str | None = None) -> tuple[Report, ...]:
    """One report per autopilot. If its copies differ, `acting` wins."""
    announced = await _ask(nodes, partial(announcements_at, fleet, topic=REPORTS, user=user))
    found = filter(None, (parse_report(text) for texts in announced.results.values() for text in texts))
    ordered = sorted(found, key=lambda report: (report.who, report.state == "acting"))
    return tuple({report.who: report for report in ordered}.values())


def _nodes(snapshot: ClusterSnapshot) -> list[Address]:
    """The nodes that answered, in an order that failovers do not change."""
    return [view.address for view in sorted(snapshot.views, key=lambda view: view.myself.node_id)]


def _who() -> str:
    return LockOwner.me("autopilot").who


@dataclass(frozen=True)
class _Answers[Result]:
    """Results and error replies by node. Unreachable nodes are in neither."""

    results: dict[Address, Result] = field(default_factory=dict)
    refusals: dict[Address, str] = field(default_factory=dict)

    def require(self, what: str) -> None:
        """Raises CtlError if there is no result."""
        if self.results:
            return
        if not self.refusals:
            raise UnreachableError(f"cannot {what}: no node answers")
        node, text = min(self.refusals.items())
        raise CtlError(f"cannot {what}: {node}: {text}", PERMISSIONS if text.startswith("NOPERM") else "")


async def _ask[Result](
    nodes: Iterable[Address], question: Callable[[Address], Awaitable[Result]]
) -> _Answers[Result]:
    answers: _Answers[Result] = _Answers()

    async def one(node: Address) -> None:
        try:
            answers.results[node] = await question(node)
        except ReplyError as error:
            answers.refusals[node] = error.text
        except LinkError:
            return

    await concurrently(partial(one, node) for node in nodes)
    return answers
