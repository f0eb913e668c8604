"""What changed between two samples of a cluster: rates from counters, events from states.

`events` compares two `Sample`s and describes in sentences what happened between them. A change that comes and
goes within one interval is not seen. Roles, health, epochs, owners, links and open slots are compared by node
id, so a node that returns with another address is still the same node.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Literal

from ctl.health.plan.findings.finding import Finding, count, role
from ctl.inspection import SlotMigration
from ctl.snapshot import ClusterSnapshot, Member, owners, poll_period_s
from ctl.text import shortened
from gossip.slots import SlotSet

Kind = Literal[
    "state", "joined", "left", "role", "slots", "epoch", "unreachable", "reachable", "failed", "suspected",
    "recovered", "link", "move", "restarted",
]  # fmt: skip
GRAVE: tuple[Kind, ...] = ("unreachable", "failed", "left")
GOOD: tuple[Kind, ...] = ("reachable", "recovered", "joined")
PERIOD_MAX_S = 10.0


@dataclass(frozen=True, slots=True)
class OpenMove:
    """The slots open between two nodes, and their key counts on each; None if a node could not be asked."""

    source_id: str
    target_id: str
    slots: SlotSet
    keys_left: int | None
    keys_moved: int | None


@dataclass(frozen=True)
class Sample:
    """One poll of the cluster. `at_s` is wall-clock time, `clock_s` a monotonic clock. `silent` says why no
    node answered; `snapshot` is then the last successful one. `times` has each node's latency histogram, if
    it was requested (`ctl.watch.plan.metrics`). `known` are findings that do not come from the nodes:
    unfinished changes.
    """

    at_s: float
    clock_s: float
    snapshot: ClusterSnapshot
    moving: tuple[OpenMove, ...] = ()
    migrations: tuple[SlotMigration, ...] = ()
    silent: str = ""
    times: Mapping[str, Mapping[int, int]] = field(default_factory=dict)
    known: tuple[Finding, ...] = ()

    @property
    def period_s(self) -> float:
        """The shortest time until the next sample; it matters only in a large cluster."""
        return min(poll_period_s(self.snapshot.views), PERIOD_MAX_S)

    def name(self, node_id: str) -> str:
        member = self.snapshot.member(node_id)
        return member.name if member else node_id[:8]


@dataclass(frozen=True, slots=True)
class ClusterEvent:
    """An event; `text` is a sentence without a full stop, and `nodes` are ids."""

    kind: Kind
    text: str
    nodes: tuple[str, ...] = ()

    @property
    def tone(self) -> Literal["grave", "good", "plain"]:
        return "grave" if self.kind in GRAVE else "good" if self.kind in GOOD else "plain"


def ops_per_s(before: Sample | None, now: Sample, member: Member) -> float | None:
    """Commands per second since the previous sample; None if the node was not asked or has restarted."""
    earlier = before.snapshot.member(member.node_id) if before else None
    if before is None or earlier is None or earlier.view is None or member.view is None or now.silent:
        return None
    if earlier.view.info.get("run_id") != member.view.info.get("run_id"):
        return None
    counts = [int(view.info.get("total_commands_processed", "0")) for view in (earlier.view, member.view)]
    elapsed_s = now.clock_s - before.clock_s
    return max(0.0, (counts[1] - counts[0]) / elapsed_s) if elapsed_s > 0 else None


def events(before: Sample, now: Sample) -> list[ClusterEvent]:
    """The events between two samples, in reading order: the cluster, its members, their slots."""
    if now.silent:
        return [] if before.silent else [ClusterEvent("unreachable", f"no node answers: {now.silent}")]
    found = [*_cluster(before, now), *_membership(before, now)]
    for member in now.snapshot.members:
        earlier = before.snapshot.member(member.node_id)
        if earlier is not None:
            found += _health(now, earlier, member)
            found += _role(now, earlier, member)
    return [*found, *_owners(before, now), *_moves(before, now)]


def _cluster(before: Sample, now: Sample) -> Iterator[ClusterEvent]:
    if before.silent:
        yield ClusterEvent("reachable", "nodes answer again")
    was, is_ = (
        "ok" if all(view.state_ok for view in sample.snapshot.views) else "fail" for sample in (before, now)
    )
    if was != is_:
        yield ClusterEvent("state", f"cluster_state is {is_} now")


def _membership(before: Sample, now: Sample) -> Iterator[ClusterEvent]:
    old = {member.node_id: member for member in before.snapshot.members}
    new = {member.node_id: member for member in now.snapshot.members}
    for node_id in new.keys() - old.keys():
        yield ClusterEvent("joined", f"{new[node_id].name} joined as a {role(new[node_id])}", (node_id,))
    for node_id in old.keys() - new.keys():
        yield ClusterEvent("left", f"{old[node_id].name} is no longer a member", (node_id,))


def _health(now: Sample, earlier: Member, member: Member) -> Iterator[ClusterEvent]:
    ids, name = (member.node_id,), member.name
    if earlier.reachable != member.reachable:
        if member.reachable:
            yield ClusterEvent("reachable", f"{name} answers again", ids)
        else:
            yield ClusterEvent("unreachable", f"{name} does not answer: {member.reason}", ids)
    elif earlier.view and member.view and earlier.view.info.get("run_id") != member.view.info.get("run_id"):
        yield ClusterEvent("restarted", f"{name} was restarted", ids)
    if member.failed_by and not earlier.failed_by:
        yield ClusterEvent("failed", f"{name} is FAIL according to {_who(now, member.failed_by)}", ids)
    elif len(member.suspected_by) > len(earlier.suspected_by) and not member.failed_by:
        yield ClusterEvent("suspected", f"{name} is PFAIL according to {_who(now, member.suspected_by)}", ids)
    elif (earlier.failed_by or earlier.suspected_by) and not (member.failed_by or member.suspected_by):
        yield ClusterEvent("recovered", f"no node considers {name} failed any more", ids)
    if earlier.link_state and member.link_state and earlier.link_state != member.link_state:
        yield ClusterEvent("link", f"{name}'s link to its primary is {member.link_state}", ids)


def _who(now: Sample, ids: frozenset[str]) -> str:
    return f"{len(ids)} nodes" if len(ids) > 2 else ", ".join(sorted(map(now.name, ids)))


def _role(now: Sample, earlier: Member, member: Member) -> Iterator[ClusterEvent]:
    ids = (member.node_id,)
    if earlier.is_primary != member.is_primary:
        whose = "" if member.is_primary else f" of {now.name(member.line.primary_id or '')}"
        yield ClusterEvent("role", f"{member.name} is a {role(member)}{whose} now", ids)
    elif not member.is_primary and earlier.line.primary_id != member.line.primary_id:
        primary = now.name(member.line.primary_id or "")
        yield ClusterEvent("role", f"{member.name} follows {primary} now", ids)
    if member.is_primary and earlier.line.config_epoch != member.line.config_epoch:
        epochs = f"{earlier.line.config_epoch} → {member.line.config_epoch}"
        yield ClusterEvent("epoch", f"{member.name} has a new config epoch: {epochs}", ids)


def _owners(before: Sample, now: Sample) -> Iterator[ClusterEvent]:
    """Slots that changed owner: one event for each pair of old and new owner."""
    earlier = owners(before.snapshot)
    for new, slots in owners(now.snapshot).items():
        gained = slots - earlier.get(new, SlotSet())
        # The last sample shows no owner if the new one answered before the change, and the others after it.
        member = before.snapshot.member(new)
        believed = member.view.owners() if gained and member and member.view else {}
        for old, had in (*earlier.items(), *believed.items()) if gained else ():
            if old != new and (moved := gained & had):
                gained = gained - moved
                many = count(len(moved), "slot")
                if any(replica.node_id == new for replica in before.snapshot.replicas_of(old)):
                    text = f"{now.name(new)} took over from its primary {now.name(old)} and serves its {many}"
                else:
                    text = f"{many} moved from {now.name(old)} to {now.name(new)}"
                yield ClusterEvent("slots", f"{text}: {shortened(moved, 3)}", (old, new))
        if gained:
            text = f"{now.name(new)} has taken {count(len(gained), 'slot')}: {shortened(gained, 3)}"
            yield ClusterEvent("slots", text, (new,))
    if lost := now.snapshot.uncovered - before.snapshot.uncovered:
        yield ClusterEvent("slots", f"{count(len(lost), 'slot')} without owner: {shortened(lost, 3)}")


def _moves(before: Sample, now: Sample) -> Iterator[ClusterEvent]:
    old = {(each.source_id, each.target_id): each for each in before.moving}
    for each in now.moving:
        known = old.pop((each.source_id, each.target_id), None)
        ends = f"{now.name(each.source_id)} → {now.name(each.target_id)}"
        if known is None:
            text = f"{count(len(each.slots), 'slot')} open, {ends}: {shortened(each.slots, 3)}"
            yield ClusterEvent("move", text, (each.source_id, each.target_id))
    for each in old.values():
        ends = f"{now.name(each.source_id)} → {now.name(each.target_id)}"
        yield ClusterEvent("move", f"no slot is open any more, {ends}", (each.source_id, each.target_id))
    states: Mapping[str, str] = {job.name: job.state for job in before.migrations}
    for job in now.migrations:
        if states.get(job.name) != job.state and not (job.name not in states and job.ended):
            ends = f"{now.name(job.source_id)} → {now.name(job.target_id)}"
            yield ClusterEvent("move", f"migration of slots {job.slots}, {ends}: {job.state}")
