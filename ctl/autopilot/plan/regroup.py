"""Rules that decide which nodes form each shard, and which of them is its primary.

Growing, shrinking and spreading over zones are one procedure. It selects the nodes that the declared shape
needs: members before spares, and each in the order of the pool. Then it takes the first step that applies:

1. A new shard gets its primary, once the others have no extra replicas.
2. A shard with too few selected nodes gets one.
3. A primary that is not selected hands over to a replica.
4. Two shards exchange replicas, if that spreads them better.
5. The members that are not selected leave.

So a shard gains nodes before it loses any, and a new shard is complete before it gets slots.
"""

from collections.abc import Iterator, Sequence

from ctl.autopilot.plan.decision import Blocked, Proposal, Wait
from ctl.autopilot.plan.health import is_working
from ctl.autopilot.plan.selection import select_nodes
from ctl.autopilot.plan.spares import (
    Candidate,
    add,
    attach,
    attach_step,
    farthest,
    no_spare,
    reliable,
    removal,
    shortage,
    spares,
)
from ctl.autopilot.plan.survey import Shard, Survey
from ctl.changes.plan.change import Failover
from ctl.membership.plan.placement import Position, best_exchange, best_failovers, best_replica, location_of
from ctl.snapshot import Member
from ctl.text import count, listed
from gossip.placement import Location


def new_shards(survey: Survey) -> list[Shard]:
    """The empty primaries, with their replicas, that are to become the missing shards."""
    primaries = (member for member in survey.unassigned if member.is_primary)
    shards = [survey.shard(member, survey.snapshot.replicas_of(member.node_id)) for member in primaries]
    shards.sort(key=lambda shard: -len(shard.replicas))
    return shards[: max(0, (survey.spec.shards or 0) - len(survey.shards))]


def regroup(survey: Survey) -> Iterator[Proposal]:
    """Takes the next step of the procedure, if the replicas are declared and all shards are complete."""
    spec, shards = survey.spec, survey.shards
    declared = spec.shards or len(shards)
    if spec.replicas is None or declared < len(shards):
        return
    if declared > 1 and survey.snapshot.is_one_shard:
        return  # `slots.fill` reports it
    size = 1 + max(shard.wanted for shard in shards)
    if any(len(shard.nodes) < size or not all(map(is_working, shard.nodes)) for shard in shards):
        return
    if any(node.line.primary_id != shard.primary.node_id for shard in shards for node in shard.replicas):
        yield Wait("some replicas do not follow their shard's present primary yet")
        return
    members = [Candidate.of(node) for shard in shards for node in shard.nodes]
    idle = [Candidate.of(member) for member in (survey.unassigned if spec.shards else survey.idle)]
    needed = declared * size - len(members)
    others = reliable(survey, [*idle, *spares(survey, max(needed, 1))], needed)
    possible = min(declared, (len(members) + len(others)) // size)
    usable = {each.member for each in others}
    new = [shard for shard in new_shards(survey) if shard.primary in usable][: possible - len(shards)]
    founders = {shard.primary for shard in new}
    joined = [each for each in others if each.member and spec.shards]
    members = sorted((*members, *joined), key=lambda c: (c.member not in founders, survey.rank(c.address)))
    nodes = members + [each for each in others if each not in joined]
    witnesses = tuple(map(location_of, survey.witnesses)) if survey.snapshot.named_voters else None

    def select(shard_count: int) -> list[Candidate]:
        locations = tuple(each.location for each in nodes)
        return [nodes[at] for at in select_nodes(locations, shard_count, size, witnesses, len(new))]

    growth = f"the cluster has {len(shards)} of {count(declared, 'shard')}"
    may_grow = len(shards) + len(new) < possible and all(len(shard.nodes) == size for shard in shards)
    if may_grow and (outside := [each for each in select(possible) if not each.member]):
        founder = farthest(outside, (shard.primary for shard in (*shards, *new)))
        yield add(survey, founder, f"add {founder.address} as the primary of a new shard", growth)
        return
    selected = select(len(shards) + len(new))
    yield from _Regrouping(survey, [*shards, *new], size, selected, nodes).decisions()
    if possible < declared:
        missing = count(declared * size - len(nodes), "more node")
        yield no_spare(survey, f"{growth}, it needs {missing}")


class _Regrouping:
    """Steps 2 to 5 for one selection. `_groups` has the selected nodes of each shard."""

    def __init__(
        self,
        survey: Survey,
        shards: list[Shard],
        size: int,
        selected: list[Candidate],
        nodes: list[Candidate],
    ) -> None:
        self._survey, self._shards, self._size = survey, shards, size
        kept = {each.member: each for each in selected if each.member}
        self._groups = [[kept[node] for node in shard.nodes if node in kept] for shard in shards]
        self._layout = [[each.location for each in group] for group in self._groups]
        self._shard_of = {node: shard for shard in shards for node in shard.nodes}
        self._unplaced = [each for each in selected if each.member not in self._shard_of]
        self._unselected = [each for each in nodes if each not in selected]
        members = dict.fromkeys((*self._shard_of, *(survey.unassigned if survey.spec.shards else ())))
        self._leaving = [member for member in members if member not in kept]

    def decisions(self) -> Iterator[Proposal]:
        if decision := self._complete() or self._hand_over():
            yield decision
            return
        yield from self._exchange()
        if self._leaving:
            yield self._remove(self._leaving)

    def _once_in_sync(self, members: Sequence[Member | None], decision: Proposal) -> Proposal:
        """Postpones a decision that takes `members` from their shards until the others have caught up."""
        for shard in (self._shard_of[member] for member in members if member in self._shard_of):
            staying = [replica for replica in shard.replicas if replica not in members]
            if self._survey.in_sync(staying) < len(staying):
                return Wait(
                    f"the replicas of {shard.primary.name} must catch up before one of them leaves",
                    is_timed=True,
                )
        return decision

    def _attach(self, candidate: Candidate, shard: Shard, reason: str) -> Proposal:
        if lack := shortage(self._survey, candidate, shard):
            return Blocked(lack, "Raise its maxmemory, or take it out of `nodes`.")
        return self._once_in_sync([candidate.member], attach(self._survey, candidate, shard, reason))

    def _has_replicas(self, candidate: Candidate) -> bool:
        return bool(self._survey.snapshot.replicas_of(candidate.node_id))

    def _complete(self) -> Proposal | None:
        if not (short := [at for at, group in enumerate(self._groups) if len(group) < self._size]):
            return None
        extra = [each for group in self._groups if len(group) > self._size for each in group]
        movable = [each for each in (*self._unplaced, *extra) if not self._has_replicas(each)]
        if not movable:  # only the primary of a drained shard is left, and its replicas are not needed
            return self._remove(self._survey.snapshot.replicas_of(self._unplaced[0].node_id))
        layout = [self._layout[at] or [Location("")] for at in short]
        choice, at = best_replica(layout, [each.location for each in movable])
        candidate, shard = movable[choice], self._shards[short[at]]
        if not (leaving := [node.name for node in shard.nodes if node in self._leaving]):
            reason = f"{shard.name} has {len(shard.replicas)} of {count(self._size - 1, 'replica')}"
        elif candidate.member:
            reason = f"{leaving[-1]} is to leave the cluster, so its shard needs another node"
        else:
            reason = f"with it in place of {leaving[-1]}, the nodes are spread better over zones and hosts"
        return self._attach(candidate, shard, reason)

    def _hand_over(self) -> Proposal | None:
        for shard, group in zip(self._shards, self._groups, strict=True):
            if shard.primary in self._leaving:
                successor = farthest(group, (each.primary for each in self._shards if each is not shard))
                reason = f"its primary {shard.primary.name} is to leave the cluster"
                return self._survey.act(f"promote {successor.address}", reason, [Failover(successor.node_id)])
        return None

    def _exchange(self) -> Iterator[Proposal]:
        """The shard that gives first borrows a spare. Without one, it must have other replicas left."""
        if (pair := best_exchange(self._layout)) is None:
            return
        reason = f"{self._shards[pair[0].shard].name} has too many nodes in one zone or on one host"
        first, second = sorted(pair, key=lambda at: not self._can_give(self._shards[at.shard]))
        giver, taker = self._shards[first.shard], self._shards[second.shard]
        one, other = (self._groups[at.shard][at.node] for at in (first, second))
        if shortage(self._survey, one, taker) or shortage(self._survey, other, giver):
            return
        able = (each for each in self._unselected if not shortage(self._survey, each, giver))
        spare = next((each for each in able if not self._has_replicas(each)), None)
        if spare and not self._can_give(giver):
            yield self._attach(spare, giver, f"{reason}, and an exchange of replicas needs a temporary one")
        elif self._can_give(giver) or len(giver.replicas) > max(giver.required, 1):
            title = f"exchange the replicas {one.address} and {other.address}"
            act = self._survey.act(title, reason, [attach_step(one, taker), attach_step(other, giver)])
            yield self._once_in_sync([one.member, other.member], act)
        else:
            yield no_spare(self._survey, f"{reason}; an exchange of replicas needs a temporary one")

    def _can_give(self, shard: Shard) -> bool:
        return not shard.primary.line.slots or len(shard.nodes) > self._size

    def _remove(self, members: Sequence[Member]) -> Proposal:
        title = f"remove {listed(member.name for member in members)}"
        reason = f"the shards are complete without {'it' if len(members) == 1 else 'them'}"
        return self._once_in_sync(members, self._survey.act(title, reason, removal(self._survey, members)))


def spread_primaries(survey: Survey) -> Iterator[Proposal]:
    """Spreads the primaries over zones and hosts by planned failovers.

    A node must have been a replica for the grace period: it may have handed over because it is about to stop.
    """
    snapshot, shards = survey.snapshot, survey.shards

    def may_lead(node: Member) -> bool:
        config = survey.inspection.facts_of(node).config or {}
        return is_working(node) and config.get("cluster-replica-no-failover") != "yes"

    nodes = {Position(at, n): node for at, shard in enumerate(shards) for n, node in enumerate(shard.nodes)}
    voters = [location_of(voter) for voter in snapshot.voters] if snapshot.named_voters else None
    barred = {position for position, node in nodes.items() if not may_lead(node)}
    chain = best_failovers([shard.locations for shard in shards], voters, barred=barred)
    if not (replicas := [nodes[position] for position in chain]):
        return
    reason = "the primaries can be spread better over zones and hosts"
    names, period_s = [each.name for each in replicas], survey.spec.grace_period_s
    is_stable = all(survey.has_lasted(period_s, "linked", each) for each in replicas)
    if is_stable and survey.in_sync(replicas) == len(replicas):
        yield survey.act(f"promote {listed(names)}", reason, (Failover(each.node_id) for each in replicas))
    else:
        yield Wait(f"{reason}, once {listed(names, 'has')} been in sync for {period_s:g} s", is_timed=True)
