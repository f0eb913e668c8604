"""What the autopilot remembers between observations. Without it, every waiting period starts again."""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Literal, NamedTuple

from ctl.autopilot.plan.decision import Observation
from ctl.autopilot.plan.health import disagreement, is_down, is_unlinked, is_working
from ctl.autopilot.plan.shape import Shape
from ctl.changes.plan.change import Attach, Change, Join, Start
from ctl.membership.plan.placement import location_of
from ctl.snapshot import Address, ClusterSnapshot, Member
from gossip.slots import SlotSet

RETENTION_S = 3600.0
"""How long failures, dropouts and slot moves are remembered."""
BACKOFF_MAX_S = 60.0
DROPOUTS_MAX = 5
FLAPPING_S = 1800.0
"""A replica is flapping after DROPOUTS_MAX dropouts within this time."""
IMBALANCE = 1.25
"""The load of the busiest shard, relative to the mean, above which a cluster is imbalanced."""

Condition = Literal[
    "unhealthy", "missing", "down", "unlinked", "linked", "stray-keys", "disputed", "imbalanced", "unformed"
]
"""The first six apply to a member, the others to the cluster. An unhealthy member is missing while a
majority is healthy, and down once the other nodes agree.
"""


class Link(NamedTuple):
    """A replica's working link: the run IDs of its two ends, and the primary's node id."""

    run_id: str
    primary_id: str
    primary_run_id: str


class Dropout(NamedTuple):
    """A replica went down, restarted or lost its link, although its primary was well."""

    at_s: float
    node_id: str
    address: Address | None


class Failures(NamedTuple):
    """How often an action has failed in a row, and when it last did."""

    times: int
    last_s: float

    @property
    def retry_s(self) -> float:
        return self.last_s + min(2.0 ** min(self.times - 1, 10), BACKOFF_MAX_S)


@dataclass(frozen=True, slots=True)
class History:
    """`since_s` has the start of each present condition, by condition and node id.

    `caught_up` are the replicas that are in sync by their shard's record, or, without one, have all that
    their primary had at the previous observation.
    `failures` are by `subject_of` a change. `moves` are the slots that were moved for their load, with the
    time. `zones` are all zones that have had data nodes. `links` are by replica, and end with a dropout.
    """

    shape: Shape = field(default_factory=Shape)
    since_s: Mapping[tuple[Condition, str], float] = field(default_factory=dict)
    offsets: Mapping[str, int] = field(default_factory=dict)
    caught_up: frozenset[str] = frozenset()
    failures: Mapping[str, Failures] = field(default_factory=dict)
    moves: tuple[tuple[float, SlotSet], ...] = ()
    zones: frozenset[str] = frozenset()
    was_formed: bool = False
    links: Mapping[str, Link] = field(default_factory=dict)
    dropouts: tuple[Dropout, ...] = ()
    flapping: frozenset[str] = frozenset()

    def observed(self, observation: Observation) -> History:
        """The history with this observation added. `reconcile` expects that."""
        now_s = observation.now_s
        since_s = {key: self.since_s.get(key, now_s) for key in _conditions(observation)}
        if observation.inspection is None:
            return replace(self, since_s=since_s)
        snapshot = observation.inspection.snapshot
        offsets = {
            member.node_id: member.replication_offset or 0 for member in snapshot.primaries if member.healthy
        }
        due = {node: min(offset, self.offsets.get(node) or offset) for node, offset in offsets.items()}
        caught_up = frozenset(
            replica.node_id
            for primary, offset in due.items()
            for replica in snapshot.replicas_of(primary)
            if is_working(replica) and _has_caught_up(replica, offset)
        )
        links, dropped = self._followed_links(snapshot, since_s.keys())
        dropouts = (*self.dropouts, *(Dropout(now_s, each.node_id, each.address) for each in dropped))
        recent = Counter(each.node_id for each in dropouts if now_s - each.at_s < FLAPPING_S)
        flapping = frozenset(m.node_id for m in snapshot.replicas if recent[m.node_id] >= DROPOUTS_MAX)
        return History(
            shape=self.shape.updated(snapshot, flapping),
            since_s=since_s,
            offsets=offsets,
            caught_up=caught_up,
            failures={key: each for key, each in self.failures.items() if now_s - each.last_s < RETENTION_S},
            moves=tuple(each for each in self.moves if now_s - each[0] < RETENTION_S),
            zones=self.zones
            | {location_of(m).zone for m in snapshot.members if m not in snapshot.witnesses} - {""},
            was_formed=self.was_formed or not snapshot.uncovered,
            links=links,
            dropouts=tuple(each for each in dropouts if now_s - each.at_s < RETENTION_S),
            flapping=flapping,
        )

    def has_flapped(self, address: Address) -> bool:
        """Whether the node at this address kept dropping out, even under a former id."""
        return sum(each.address == address for each in self.dropouts) >= DROPOUTS_MAX

    def _followed_links(
        self, snapshot: ClusterSnapshot, conditions: Collection[tuple[Condition, str]]
    ) -> tuple[dict[str, Link], list[Member]]:
        """The links now, and the replicas that have dropped out since the previous observation."""
        links, dropped = {}, []
        for replica in snapshot.replicas:
            node, primary = replica.node_id, snapshot.member(replica.line.primary_id or "")
            if primary is None or not primary.healthy:
                continue
            link, before = Link(_run_id(replica), primary.node_id, _run_id(primary)), self.links.get(node)
            if before and (before.primary_id, before.primary_run_id) == (
                link.primary_id,
                link.primary_run_id,
            ):
                is_out = ("down", node) in conditions or replica.link_state in ("down", "syncing")
                if is_out or link.run_id not in ("", before.run_id):
                    dropped.append(replica)
                else:
                    links[node] = before
            if ("linked", node) in conditions:
                links[node] = link
        return links, dropped

    def acted(self, change: Change, now_s: float, *, failed: bool = False) -> History:
        """The history after a change that ended at `now_s`."""
        subject, failures, since_s = subject_of(change), dict(self.failures), dict(self.since_s)
        before = failures.pop(subject, Failures(0, now_s))
        if failed:
            failures[subject] = Failures(before.times + 1, now_s)
        moves = self.moves
        if change.moves and since_s.pop(("imbalanced", ""), None) is not None and not failed:
            moves += tuple((now_s, move.slots) for move in change.moves)
        return replace(self, since_s=since_s, failures=failures, moves=moves)


def subject_of(change: Change) -> str:
    """What a failure of the change is attributed to: the address of the node that it adds, or its title."""
    added = (str(step.address) for step in change.steps if isinstance(step, Start | Join | Attach))
    return next(added, change.title)


def shard_loads(snapshot: ClusterSnapshot, loads: Mapping[int, float]) -> dict[str, float]:
    """The load of each shard, by the id of its primary."""
    return {m.node_id: sum(loads.get(slot, 0.0) for slot in m.line.slots) for m in snapshot.slot_owners}


def _run_id(member: Member) -> str:
    return member.view.info.get("run_id", "") if member.view else ""


def _has_caught_up(replica: Member, offset: int) -> bool:
    is_in_sync = replica.view.is_in_sync if replica.view else None
    return (replica.replication_offset or 0) >= offset if is_in_sync is None else is_in_sync


def _conditions(observation: Observation) -> Iterator[tuple[Condition, str]]:
    if observation.inspection is None:
        yield "unformed", ""
        return
    snapshot = observation.inspection.snapshot
    # A minority's suspicions prove nothing, so no grace period runs without a majority.
    has_majority = snapshot.is_majority(member.node_id for member in snapshot.members if member.healthy)
    for member in snapshot.members:
        if not member.healthy:
            yield "unhealthy", member.node_id
            if has_majority:
                yield "missing", member.node_id
            if has_majority and is_down(snapshot, member):
                yield "down", member.node_id
        elif is_unlinked(snapshot, member):
            yield "unlinked", member.node_id
        elif member.link_state == "up":
            yield "linked", member.node_id
        elif member.is_primary and not member.line.slots and member.view and member.view.key_count:
            yield "stray-keys", member.node_id
    if not has_majority or disagreement(snapshot) or observation.inspection.contested or snapshot.uncovered:
        yield "disputed", ""
    loads = shard_loads(snapshot, observation.loads).values() if observation.loads else ()
    if loads and max(loads) * len(loads) > IMBALANCE * sum(loads):
        yield "imbalanced", ""
