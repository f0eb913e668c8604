"""The cluster as the planner's rules see it: its shards, what each lacks, and the members outside them.

A member is *absent* while the cluster considers it down. It is *lost* if it has also been silent for the
grace period, or an emptied node has taken its place. A replica that cannot connect to its primary for long is
lost too, and so is one that keeps dropping out.
"""

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, replace
from functools import cached_property

from ctl.autopilot.plan.decision import Act, Blocked, Observation, Wait
from ctl.autopilot.plan.health import took_place_of
from ctl.autopilot.plan.history import Condition, History
from ctl.autopilot.plan.shape import NO_SHARD, WITNESS
from ctl.autopilot.plan.spec import Spec
from ctl.changes.plan.change import Change, Roster, Step
from ctl.inspection import Inspection
from ctl.membership.plan.placement import location_of
from ctl.roles.plan.durable import required_by
from ctl.snapshot import Address, ClusterSnapshot, Member, owners
from gossip.placement import Location

VERB = "autopilot"
PATIENCE_S = 30.0
"""How long the nodes get to settle a matter by themselves, however short the grace period is."""
UNLINKED_MAX_S = 300.0
"""A replica reports its link as down also while its primary writes the snapshot for it."""


@dataclass(frozen=True, slots=True)
class Shard:
    """A primary, the replicas that are present, and the members that are absent or lost.

    The shard should have `wanted` replicas, and accepts no writes with fewer than `required`.
    """

    primary: Member
    replicas: tuple[Member, ...]
    absent: tuple[Member, ...]
    wanted: int
    required: int

    @property
    def nodes(self) -> tuple[Member, ...]:
        return (self.primary, *self.replicas)

    @property
    def locations(self) -> list[Location]:
        return [location_of(node) for node in self.nodes]

    @property
    def name(self) -> str:
        return f"the shard of {self.primary.name}"


@dataclass(frozen=True)
class Survey:
    """The inputs of one decision about an existing cluster, and what follows from them."""

    spec: Spec
    observation: Observation
    inspection: Inspection
    history: History

    @property
    def snapshot(self) -> ClusterSnapshot:
        return self.inspection.snapshot

    def has_lasted(self, period_s: float, condition: Condition, member: Member | None = None) -> bool:
        """Whether the condition holds, and has for that long."""
        since_s = self.history.since_s.get((condition, member.node_id if member else ""))
        return since_s is not None and self.observation.now_s - since_s >= period_s

    def escalated(
        self, reason: str, hint: str, condition: Condition, member: Member | None = None
    ) -> Wait | Blocked:
        """Waits for the condition to pass, and calls for an operator once it has lasted too long."""
        timeouts_ms = (facts.number("cluster-node-timeout") or 0 for facts in self.inspection.facts.values())
        # A primary that returns with its slots stays marked as failed for two node timeouts.
        period_s = max(self.spec.grace_period_s, PATIENCE_S, 3 * max(timeouts_ms, default=0) / 1000)
        is_overdue = self.has_lasted(period_s, condition, member)
        return Blocked(reason, hint) if is_overdue else Wait(reason)

    def act(self, title: str, reason: str, steps: Iterable[Step], risks: tuple[str, ...] = ()) -> Act:
        return Act(Change(VERB, title, Roster.of(self.snapshot), tuple(steps), risks), reason)

    def rank(self, address: Address | None) -> tuple[int, Address]:
        """A sort key by position in the pool. Nodes outside it come last."""
        return self._positions.get(address, len(self._positions)), address or Address("", 0)

    @cached_property
    def _positions(self) -> dict[Address | None, int]:
        return {address: at for at, address in enumerate(self.observation.pool)}

    def keeps_failing(self, address: Address | None) -> bool:
        """Whether starting or adding the node at this address has failed repeatedly."""
        failures = self.history.failures.get(str(address))
        return failures is not None and failures.times > 1

    @cached_property
    def lost(self) -> dict[Member, str]:
        """The lost members, each with a phrase that says why."""
        grace_s, lost = self.spec.grace_period_s, {}
        views = (*self.observation.outsiders, *self.snapshot.views)
        for member in self.snapshot.members:
            primary = self.snapshot.member(member.line.primary_id or "")
            may_be_syncing = primary and primary.healthy and str(member.address) not in self.history.failures
            patience_s = UNLINKED_MAX_S if may_be_syncing else PATIENCE_S
            if self.has_lasted(max(grace_s, patience_s), "unlinked", member):
                lost[member] = f"{member.name} cannot connect to its primary"
            elif member.node_id in self.history.flapping:
                lost[member] = f"{member.name} keeps dropping out"
            elif not self.has_lasted(0, "down", member):
                continue
            elif any(took_place_of(view, member) for view in views):
                name = member.line.hostname or member.address or f"node {member.name}"
                lost[member] = f"{name} has come back without its data"
            elif self.has_lasted(grace_s, "missing", member):
                lost[member] = f"{member.name} has been down for longer than the grace period"
        return lost

    def is_absent(self, member: Member) -> bool:
        return member in self.lost or self.has_lasted(0, "down", member)

    def shard(self, primary: Member, others: Iterable[Member]) -> Shard:
        """The shard of these members. Unless replicas are declared, it wants those that are present."""
        others = sorted(others, key=lambda member: self.rank(member.address))
        replicas = tuple(member for member in others if not self.is_absent(member))
        required = required_by(self.inspection.facts_of(primary).config or {}, primary)
        wanted = len(replicas) if self.spec.replicas is None else max(self.spec.replicas, required)
        return Shard(primary, replicas, tuple(filter(self.is_absent, others)), wanted, required)

    @cached_property
    def _members_by_shard(self) -> defaultdict[str, list[Member]]:
        members = defaultdict(list)
        for member in self.snapshot.members:
            if (shard := self.history.shape.shard_of[member.node_id]) != member.node_id:
                members[shard].append(member)
        return members

    @cached_property
    def shards(self) -> list[Shard]:
        """The shards that own slots."""
        owned = owners(self.snapshot)
        primaries = (member for member in self.snapshot.slot_owners if member.node_id in owned)
        shards = [self.shard(primary, self._members_by_shard[primary.node_id]) for primary in primaries]
        if self.spec.replicas is None:
            for _ in range(self.history.shape.size - sum(len(shard.nodes) for shard in shards)):
                short = (at for at, s in enumerate(shards) if s.wanted < len(s.replicas) + len(s.absent))
                at = min(short, key=lambda at: shards[at].wanted)
                shards[at] = replace(shards[at], wanted=shards[at].wanted + 1)
        return shards

    def in_sync(self, members: Iterable[Member]) -> int:
        """How many of these replicas have caught up with their primary."""
        return sum(member.node_id in self.history.caught_up for member in members)

    @cached_property
    def missing_witnesses(self) -> list[Address]:
        """The declared witnesses that are not voting members, or do not answer."""
        present = {member.address for member in self.snapshot.witnesses}
        return [address for address in self.observation.witnesses if address not in present]

    @cached_property
    def witnesses(self) -> list[Member]:
        """The witnesses to keep, even if they are down. Others stay until all declared ones vote."""
        declared, seen = self.observation.witnesses, self._members_by_shard[WITNESS]
        keeps_all = not declared or self.missing_witnesses
        empty = (member for member in self.snapshot.voters if member.is_primary and not member.line.slots)
        return [member for member in empty if member.address in declared or (keeps_all and member in seen)]

    @cached_property
    def unassigned(self) -> list[Member]:
        """The healthy members without keys that are neither in a shard with slots nor witnesses."""
        members = (*self._members_by_shard[NO_SHARD], *self._members_by_shard[WITNESS])
        empty = (m for m in members if m.healthy and m.view and not (m.view.key_count or m.line.importing))
        free = (m for m in empty if m not in self.witnesses and m.address not in self.observation.witnesses)
        return sorted(free, key=lambda member: self.rank(member.address))

    @cached_property
    def idle(self) -> list[Member]:
        """The unassigned primaries without replicas. One with replicas may be an operator's new shard."""
        return [m for m in self.unassigned if m.is_primary and not self.snapshot.replicas_of(m.node_id)]
