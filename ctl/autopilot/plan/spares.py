"""Which nodes may be given a role, and the steps that bring a node into the cluster or take it out."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from ctl.access.plan.copy_users import plan_user_copy
from ctl.autopilot.plan.decision import Act, Blocked
from ctl.autopilot.plan.survey import Shard, Survey
from ctl.changes.plan.change import Attach, CopyUsers, Join, Leave, Start, Step, Stop
from ctl.core.plan.engines import clash
from ctl.membership.plan.add_remove import needs_new_id
from ctl.membership.plan.create import why_not_empty
from ctl.membership.plan.placement import best_replica, location_of
from ctl.roles.plan.voters import voter_steps, wanted_voters
from ctl.slots.plan.capacity import shortages
from ctl.snapshot import Address, Member, NodeView, server_name
from ctl.text import listed
from gossip.placement import Location

ADD_NODES = "Start an empty node, and list it under `nodes` in the autopilot's file."
FAULTY_MAX = 3
"""No local node is created while this many cannot start, join or sync: it would get the same settings."""


@dataclass(frozen=True, slots=True, eq=False)
class Candidate:
    """A node for a role: a `member`, an outsider with only a `view`, or a local node yet to be created."""

    address: Address
    location: Location
    view: NodeView | None = None
    member: Member | None = None

    @classmethod
    def of(cls, node: Member | NodeView) -> Candidate:
        view, member = (node.view, node) if isinstance(node, Member) else (node, None)
        assert view is not None, "a candidate answers"
        return cls(view.address, location_of(view), view, member)

    @property
    def node_id(self) -> str:
        """Empty if it gets its ID when it starts or joins."""
        if self.view is None or (self.member is None and needs_new_id(self.view)):
            return ""
        return self.view.myself.node_id


def objection(survey: Survey, view: NodeView) -> str:
    """A phrase that says why this outsider must not join; empty if it may."""
    snapshot, server = survey.snapshot, server_name(view.info)
    if why := why_not_empty(view):
        return f"{view.address} {why}"
    if clash([server, *(member.server for member in snapshot.members)]):
        return f"{view.address} runs {server}, which cannot join these servers"
    if view.unsharded != snapshot.unsharded:
        return f"{view.address} has other unsharded databases"
    if snapshot.voter_set.is_named and view.voter_set is None:
        return f"{view.address} runs {server}, which does not support named voters"
    return ""


def spares(survey: Survey, needed: int = 1) -> list[Candidate]:
    """The nodes that may join, best first. A local cluster offers `needed` new ones in each of its zones."""
    observation = survey.observation
    views = sorted(observation.outsiders, key=lambda view: survey.rank(view.address))
    found = [
        Candidate.of(view)
        for view in views
        if view.address not in observation.witnesses and not objection(survey, view)
    ]
    if observation.free and len(_faulty(survey)) < FAULTY_MAX:
        # They share an address, since only one is started at a time.
        address = min(observation.free, key=survey.keeps_failing)
        used = Counter(location_of(node).zone for shard in survey.shards for node in shard.nodes)
        zones = sorted(survey.history.zones, key=lambda zone: (used[zone], zone)) or [""]
        found += [Candidate(address, Location(address.host, zone)) for zone in zones * needed]
    return found


def _faulty(survey: Survey) -> list[Address]:
    """The local nodes that have failed to become members, or run but cannot connect to their primary."""
    members = {member.address for member in survey.snapshot.members}
    unlinked = {member.address for member in survey.lost if member.healthy}
    return [
        address
        for address in survey.observation.own
        if address in unlinked or (address not in members and str(address) in survey.history.failures)
    ]


def reliable(survey: Survey, candidates: Sequence[Candidate], needed: int = 1) -> list[Candidate]:
    """Passes over the candidates that keep failing or have flapped. If too few are left, those take turns."""
    failing = [each for each in candidates if survey.keeps_failing(each.address)]
    failing.sort(key=lambda each: survey.history.failures[str(each.address)].last_s)
    failing[:0] = [
        each for each in candidates if each not in failing and survey.history.has_flapped(each.address)
    ]
    others = [each for each in candidates if each not in failing]
    return others + failing[: max(0, needed - len(others))]


def farthest(candidates: Sequence[Candidate], members: Iterable[Member]) -> Candidate:
    """The candidate whose zone and host have the fewest of these members."""
    taken = [location_of(member) for member in members] or [Location("")]
    return candidates[best_replica([taken], [each.location for each in candidates])[0]]


def shortage(survey: Survey, candidate: Candidate, shard: Shard) -> str:
    """A phrase if the candidate has too little memory for the shard's data; otherwise empty."""
    replicas = [(candidate.view, shard.primary.node_id)] if candidate.view else []
    return next((each.text for each in shortages(survey.snapshot, (), replicas)), "")


def no_spare(survey: Survey, need: str, objections: Sequence[str] = ()) -> Blocked:
    """Reports a `need` for which there is no node, and why the pool's other nodes will not do."""
    if len(faulty := _faulty(survey)) >= FAULTY_MAX:
        reason = f"{need}, and no node is created while {listed(map(str, faulty))} cannot start, join or sync"
        return Blocked(reason, "`ctl cluster logs` shows why.")
    members = {member.address for member in survey.snapshot.members}
    silent = [str(address) for address in survey.observation.silent if address not in members]
    found = [*objections, *(objection(survey, view) for view in survey.observation.outsiders)]
    if silent:
        found.append(f"{listed(silent, 'does')} not answer")
    details = listed(filter(None, found))
    return Blocked(f"{need}, and there is no spare node" + (f": {details}" if details else ""), ADD_NODES)


def add(survey: Survey, candidate: Candidate, title: str, reason: str, *then: Step) -> Act:
    """Makes the candidate a member unless it is one, and continues with the steps in `then`."""
    address, view = candidate.address, candidate.view
    if candidate.member and view and view.others:
        return survey.act(title, reason, then)
    users = plan_user_copy(survey.inspection, view)
    steps: list[Step] = [] if view else [Start(address, users.unsure, candidate.location.zone)]
    if view and users.users:
        steps.append(CopyUsers(address, users.users, users.added))
    return survey.act(title, reason, (*steps, Join(candidate.node_id, address), *then), users.risks)


def attach_step(candidate: Candidate, shard: Shard) -> Attach:
    former = candidate.member.line.primary_id if candidate.member else None
    return Attach(candidate.node_id, candidate.address, shard.primary.node_id, former)


def attach(survey: Survey, candidate: Candidate, shard: Shard, reason: str) -> Act:
    """Makes the candidate a replica in the shard."""
    title = f"make {candidate.address} a replica of {shard.primary.name}"
    return add(survey, candidate, title, reason, attach_step(candidate, shard))


def pass_votes(survey: Survey, members: Sequence[Member]) -> tuple[Step, ...]:
    """The step that gives the votes of these members to others, if they have any."""
    snapshot, leaving = survey.snapshot, {member.node_id for member in members}
    if leaving.isdisjoint(snapshot.named_voters):
        return ()
    return voter_steps(snapshot, wanted_voters(snapshot, without=leaving))


def removal(survey: Survey, members: Sequence[Member]) -> Iterator[Step]:
    """The steps that remove members without slots. Local nodes are deleted; others become spares."""
    snapshot, observation = survey.snapshot, survey.observation
    yield from pass_votes(survey, members)
    answering = {view.address for view in (*snapshot.views, *observation.outsiders)}
    for member in sorted(members, key=lambda m: (m.is_primary, bool(snapshot.replicas_of(m.node_id)))):
        address = member.address if member.reachable or member.address not in answering else None
        is_own = address in observation.own
        yield Leave(member.node_id, address if is_own or member.reachable else None, stop=is_own)
        if address and is_own:
            yield Stop(address, remove=True)
