"""What a simulation found: when each shard accepted no writes, what keeps one down for good, and bus traffic.

A shard is available while a node that clients reach owns its slots, says cluster_state:ok, and has the
replicas that must confirm its writes. Clients are ideal: they find that node at once. Times are milliseconds
after the fault.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Literal

from ctl.drill.plan.timeline import Milestone, TimelineEvent
from ctl.simulate.plan.scenario import Scenario
from ctl.snapshot import ClusterSnapshot, Member, majority_of
from ctl.text import count
from gossip.slots import SlotSet

Cause = Literal["no-primary", "coverage", "minority", "rejoining", "unconfirmed", "late-replica"]
CAUSES: Mapping[Cause, str] = {
    "no-primary": "primary is gone",
    "coverage": "full coverage",
    "minority": "no majority",
    "rejoining": "primary rejoins",
    "unconfirmed": "too few replicas",
    "late-replica": "waits for a replica",
}


@dataclass(frozen=True, slots=True)
class ShardState:
    """A shard at one moment, as far as clients reach it. `cause` is None while it is available. `primary` is
    empty if they reach none. Of its `replicas`, `candidates` may stand for election.

    With a record, `wait` is why no node stands, and `since_ms` when a client began to wait for its write.
    """

    cause: Cause | None
    primary: str
    replicas: int
    candidates: int
    confirmations_needed: int
    has_record: bool = False
    wait: RecoveryBlocker | None = None
    since_ms: int | None = None


@dataclass(frozen=True, slots=True)
class RecoveryBlocker:
    """Why a shard cannot recover. `code` is stable, for scripts; `remedy` is a sentence, or empty."""

    code: str
    text: str
    remedy: str = ""


NO_REPLICA = RecoveryBlocker(
    "no-replica",
    "neither the primary nor a replica is left",
    "Place a replica on another host or in another zone.",
)
NO_FAILOVER = RecoveryBlocker(
    "no-failover",
    "the replicas have cluster-replica-no-failover set",
    "`ctl cluster failover REPLICA --force` promotes one.",
)
FULL_COVERAGE = RecoveryBlocker(
    "full-coverage",
    "their primaries work, but refuse clients once other slots have been down for the node timeout",
    "With cluster-require-full-coverage no, they would serve.",
)
TOO_FEW_REPLICAS = RecoveryBlocker(
    "too-few-replicas",
    "too few replicas are left to confirm writes; reads work",
    "Add replicas, or set min-replicas-policy degrade.",
)
BELOW_MINIMUM = replace(
    TOO_FEW_REPLICAS, remedy="Add replicas, or let a survivor write alone: min-replicas-policy shrink."
)
_LASTING_WAITS = ("not-in-sync", "unusable-data", "below-floor", "no-failover")
"""The other reasons of a node may end after a node timeout."""


def election_blocker(node: str, code: str, reason: str) -> RecoveryBlocker:
    """The blocker for a node's `election_wait_code` and its sentence."""
    return RecoveryBlocker(
        code,
        f"{node} is not elected. It says: {reason.rstrip('.')}",
        f"`ctl cluster failover {node} --force` promotes it, and first says what may be lost.",
    )


def lacking_majority(
    snapshot: ClusterSnapshot, standings: Sequence[ShardState], away: Collection[Member]
) -> RecoveryBlocker | None:
    """The blocker if too few voters are left without the members that are `away`."""
    if named := snapshot.named_voters:
        reached, voters = len(named - {member.node_id for member in away}), count(len(named), "voter")
    else:
        reached, voters = sum(bool(each.primary) for each in standings), count(len(standings), "primary")
    if reached >= (quorum := majority_of(named or standings)):
        return None
    return RecoveryBlocker(
        "no-majority",
        f"clients reach {reached} of {voters}, and a majority is {quorum}",
        "Spread the voters over three places or more; see `ctl cluster voters`."
        " `ctl cluster failover REPLICA --takeover` needs no majority.",
    )


def obstacles(
    standings: Sequence[ShardState], no_majority: RecoveryBlocker | None
) -> list[RecoveryBlocker | None]:
    """For each shard, what waiting cannot cure; None if it is available or may yet recover."""

    def of_orphan(shard: ShardState) -> RecoveryBlocker | None:
        if not shard.replicas:
            return NO_REPLICA
        wait = shard.wait if shard.wait and shard.wait.code in _LASTING_WAITS else None
        return no_majority or (wait if shard.candidates else NO_FAILOVER)

    is_uncovered = any(of_orphan(shard) for shard in standings if not shard.primary)

    def of(shard: ShardState) -> RecoveryBlocker | None:
        if shard.cause == "no-primary":
            return of_orphan(shard)
        if shard.cause == "coverage" and is_uncovered:
            return FULL_COVERAGE
        if shard.cause == "unconfirmed" and shard.replicas < shard.confirmations_needed:
            return BELOW_MINIMUM if shard.has_record else TOO_FEW_REPLICAS
        return no_majority if shard.cause == "minority" else None

    return [of(shard) for shard in standings]


@dataclass(frozen=True, slots=True)
class WriteGap:
    """A time without writes, and why it began. `end_ms` is None if it never ends."""

    begin_ms: int
    end_ms: int | None
    cause: Cause


@dataclass(frozen=True, slots=True)
class ShardReport:
    """The results for one shard.

    `shard` is the name of its first primary, `primary` that of its last. `lost_writes_ms` is how long the
    first one, cut off, accepted writes that the failover discards.
    """

    shard: str
    slots: SlotSet
    primary: str
    gaps: tuple[WriteGap, ...]
    obstacle: RecoveryBlocker | None
    lost_writes_ms: int

    @property
    def unavailable_ms(self) -> int | None:
        """The sum of the gaps; None if the shard does not recover."""
        return None if self.obstacle else sum((gap.end_ms or 0) - gap.begin_ms for gap in self.gaps)


@dataclass(frozen=True, slots=True)
class BusTraffic:
    """What all nodes together send on the bus in a second, without TCP's overhead."""

    messages_per_s: float
    bytes_per_s: float


@dataclass(frozen=True, slots=True)
class SimulationReport:
    """The results of a simulation.

    `idle` is the traffic before the fault, `traffic` that of each second after it, until `end_ms`.
    """

    scenario: Scenario
    shards: tuple[ShardReport, ...]
    marks: tuple[TimelineEvent, ...]
    milestones: tuple[Milestone, ...]
    idle: BusTraffic
    traffic: tuple[BusTraffic, ...]
    end_ms: int

    @property
    def recovers(self) -> bool:
        return not any(shard.obstacle for shard in self.shards)

    @property
    def recovered_ms(self) -> int | None:
        """When the last gap ends: 0 if there is none, None if one never ends."""
        ends = [gap.end_ms or 0 for shard in self.shards for gap in shard.gaps]
        return max(ends, default=0) if self.recovers else None

    @property
    def peak(self) -> BusTraffic:
        return max(self.traffic, key=lambda second: second.bytes_per_s)
