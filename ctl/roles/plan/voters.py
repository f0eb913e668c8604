"""Decides which nodes vote.

Under Redis's rule the primaries with slots vote, so fewer than three shards cannot fail over. A cluster of
Shoal nodes may name three, five or seven voters instead: primaries, replicas, or witnesses without data. An
empty list of voters stands for Redis's rule throughout.

A choice keeps the present voters and their number, unless that leaves the majority in one zone or on one
host. So choosing again changes nothing. See docs/voters.md.
"""

from collections.abc import Collection, Iterable, Sequence

from ctl.changes.plan.change import SetVoters, Step
from ctl.core.plan.steps import (
    ArgumentError,
    AwaitEach,
    NoAnswerError,
    Plan,
    PlanError,
    Stage,
    UnmetCondition,
)
from ctl.membership.plan.placement import location_of
from ctl.snapshot import Address, ClusterSnapshot, Member, NodeView, majority_of, server_name
from ctl.text import count, listed
from gossip.placement import (
    LEVELS,
    PREFERRED_SIZE,
    SIZES,
    VOTERS_MIN,
    Location,
    critical_domains,
    select,
)

WITNESS_ZONE = "witness"
"""The zone of a witness that ctl starts, if the other nodes have zones."""
AUTO = "ctl cluster voters --auto"
FORCE = "ctl cluster voters --force"
SWITCH_BACK = "First return to Redis's rule: `ctl cluster voters --primaries`."
FORCE_WARNING = (
    "The voters that do not answer must be stopped for good. If they still run, or start again with their "
    "files, two primaries may accept writes for the same slots."
)


def needs_voters(shard_count: int, node_count: int, *, is_durable: bool) -> bool:
    """Whether a new cluster gets named voters by default: to fail over at all, or to keep shards' records."""
    return node_count >= VOTERS_MIN and (shard_count < VOTERS_MIN or is_durable)


def wanted_voters(
    snapshot: ClusterSnapshot, *, without: Collection[str] = (), witnesses: Collection[str] = ()
) -> tuple[str, ...]:
    """The ids of the members that should be the named voters; none if fewer than three can vote.

    `witnesses` vote in addition to the present ones. A voter that is down stays, unless it is in `without`.
    """
    return _wanted(snapshot, without, witnesses, {})


def best_voters(snapshot: ClusterSnapshot) -> tuple[str, ...]:
    """Like `wanted_voters`, among the members that are up."""
    return wanted_voters(snapshot, without={m.node_id for m in snapshot.members if not m.healthy})


def surviving_voters(snapshot: ClusterSnapshot) -> tuple[str, ...]:
    """The voters for an override. It cannot name the first ones, since that needs every member."""
    return best_voters(snapshot) if snapshot.named_voters else ()


def _wanted(
    snapshot: ClusterSnapshot,
    without: Collection[str],
    witnesses: Collection[str],
    joining: dict[str, Location],
) -> tuple[str, ...]:
    named = snapshot.named_voters
    witnesses = {*witnesses, *(member.node_id for member in snapshot.witnesses)}
    members = [member for member in snapshot.members if member.node_id not in without]
    first = joining | {m.node_id: location_of(m) for m in members if m.node_id in witnesses}
    # Any other empty primary waits for slots or for a shard; a vote would turn it into a witness.
    able = [m for m in members if m.node_id in named or (m.healthy and (m.line.slots or not m.is_primary))]
    able.sort(key=lambda member: (not member.healthy, not member.is_primary))
    candidates = first | {member.node_id: location_of(member) for member in able}
    ids = list(candidates)
    keep = {at for at, node in enumerate(ids) if node in named}
    chosen = select(list(candidates.values()), len(first), keep, len(named) or PREFERRED_SIZE)
    return tuple(sorted(ids[at] for at in chosen))


def voter_steps(snapshot: ClusterSnapshot, voters: Iterable[str]) -> tuple[SetVoters, ...]:
    """The step that names these voters; none if the cluster has them."""
    step = SetVoters(tuple(sorted(voters)), tuple(sorted(snapshot.named_voters)))
    return (step,) if step.voters != step.former or snapshot.voter_set.next is not None else ()


def plan_voters(snapshot: ClusterSnapshot, voters: Collection[str]) -> tuple[SetVoters, ...]:
    """Like `voter_steps`, but raises PlanError if the nodes could not finish the change."""
    if steps := voter_steps(snapshot, voters):
        require_live_majority(snapshot)
        if not _could_serve(snapshot, voters):
            raise NoAnswerError(
                f"too few {'of the new voters' if voters else 'primaries'} answer to take over the vote",
                f"Start the nodes that are down. Only if they are lost for good: `{FORCE}`.",
            )
    return steps


def _could_serve(snapshot: ClusterSnapshot, voters: Collection[str]) -> bool:
    """Whether a majority of these future voters is up."""
    members = [m for m in snapshot.members if m.node_id in voters] or snapshot.slot_owners
    return sum(not is_gone(snapshot, member) for member in members) >= majority_of(members)


def plan_override(snapshot: ClusterSnapshot, voters: Collection[str]) -> SetVoters:
    """The change to impose without a vote. Raises PlanError if there is a safe way."""
    if not snapshot.voter_set.is_named:
        raise PlanError(
            "the cluster has no named voters to override",
            "If most primaries are lost, `ctl cluster failover REPLICA --takeover` replaces one.",
        )
    if snapshot.voter_set.next is None and not lost_majority(snapshot) and _could_serve(snapshot, voters):
        raise PlanError("a majority of the voters is up, so no override is needed", "Leave out --force.")
    return SetVoters(tuple(voters), tuple(sorted(snapshot.named_voters)))


def is_superseded(snapshot: ClusterSnapshot, step: SetVoters) -> bool:
    """Whether the voters are neither those before `step` nor those after it, as after an override."""
    joined = [m.node_id for m in snapshot.members if step.address and m.address == step.address]
    own = (frozenset(step.former), frozenset((*step.voters, *joined)))
    return snapshot.voter_set.next is None and snapshot.named_voters not in own


def plan_recovery(nodes: Sequence[Address]) -> Plan:
    """Waits for the nodes to serve after an override. A primary that regains its majority first pauses."""

    def lack(view: NodeView) -> UnmetCondition | None:
        return None if view.state_ok else UnmetCondition(f"{view.address} says cluster_state:fail")

    return Plan("recover", (Stage("serve again", (AwaitEach("every node serves", tuple(nodes), lack),)),))


def checked_voters(members: Sequence[Member]) -> tuple[str, ...]:
    """The ids of the voters that the user has chosen. Raises PlanError if they cannot be the voters."""
    if twice := next((member for member in members if members.count(member) > 1), None):
        raise ArgumentError(f"{twice.name} is named twice")
    if len(members) not in SIZES:
        raise ArgumentError(f"a cluster has 3, 5 or 7 named voters, not {len(members)}")
    if silent := [member.name for member in members if not member.reachable]:
        raise NoAnswerError(f"{listed(silent, 'does')} not answer", "Name nodes that are up.")
    return tuple(sorted(member.node_id for member in members))


def before_leaving(snapshot: ClusterSnapshot, leaving: Collection[str]) -> tuple[SetVoters, ...]:
    """The step that replaces the voters among `leaving`, since no node forgets a voter. Raises PlanError."""
    if (snapshot.named_voters | (snapshot.voter_set.next or frozenset())).isdisjoint(leaving):
        return ()
    down = {member.node_id for member in snapshot.members if not member.healthy}
    voters = wanted_voters(snapshot, without={*leaving, *down}) or wanted_voters(snapshot, without=leaving)
    return plan_voters(snapshot, voters)


def before_joining(snapshot: ClusterSnapshot, newcomer: NodeView | None) -> tuple[SetVoters, ...]:
    """The step back to Redis's rule, if `newcomer` knows no other. None is a node that ctl will start.

    Raises PlanError.
    """
    return plan_voters(snapshot, ()) if newcomer is not None and newcomer.voter_set is None else ()


def with_witness(
    snapshot: ClusterSnapshot, address: Address, view: NodeView | None, zone: str = ""
) -> SetVoters:
    """The step that gives the joining node at `address` a vote. Raises PlanError.

    `view` is None if the node is yet to be started, in `zone`.
    """
    require_support(snapshot)
    require_capable([view] if view else [])
    node, location = (view.myself.node_id, location_of(view)) if view else ("", Location(address.host, zone))
    down = {member.node_id for member in snapshot.members if not member.healthy}
    voters = _wanted(snapshot, down, (), {node: location})
    if not voters:
        raise too_few_nodes()
    former = tuple(sorted(snapshot.named_voters))
    return SetVoters(tuple(each for each in voters if each != node), former, address)


def too_few_nodes() -> PlanError:
    return PlanError(f"named voters need at least {VOTERS_MIN} live nodes", "Add a replica or a witness.")


def are_capable(nodes: Iterable[NodeView]) -> bool:
    """Whether all these nodes support named voters."""
    return all(node.voter_set is not None for node in nodes)


def require_capable(nodes: Iterable[NodeView]) -> None:
    """Raises a PlanError that names the nodes that only know Redis's rule."""
    if others := [f"{node.address} ({server_name(node.info)})" for node in nodes if node.voter_set is None]:
        raise PlanError(
            f"{listed(others, 'does')} not support named voters",
            "Every node must run Shoal; see `ctl cluster upgrade`.",
        )


def require_support(snapshot: ClusterSnapshot) -> None:
    """Raises PlanError unless the cluster can name voters. Every member must agree to leave Redis's rule."""
    require_capable(snapshot.views)
    silent = [member.name for member in snapshot.members if not member.reachable]
    if silent and not snapshot.named_voters:
        raise NoAnswerError(
            f"{listed(silent, 'does')} not answer, and all nodes must agree to the first named voters",
            f"Start what is down, or forget it: `ctl cluster fix --forget {silent[0]}`.",
        )


def is_gone(snapshot: ClusterSnapshot, member: Member) -> bool:
    """Whether the other nodes have lost `member` too; it may be only ctl that is cut off from it."""
    if member.reachable:
        return False
    lines = (view.by_id.get(member.node_id) for view in snapshot.views)
    return bool(member.failed_by or member.suspected_by) or not any(line and line.link_up for line in lines)


def lost_majority(snapshot: ClusterSnapshot) -> str:
    """A phrase such as `2 of 3 voters do not answer` if the rest are no majority; otherwise empty."""
    voters = snapshot.voters
    left = [member.node_id for member in voters if not is_gone(snapshot, member)]
    gone = len(voters) - len(left)
    if not gone or snapshot.is_majority(left):
        return ""
    return f"{gone} of {count(len(voters), voter_noun(snapshot))} {'does' if gone == 1 else 'do'} not answer"


def voter_noun(snapshot: ClusterSnapshot) -> str:
    """What messages call a node that votes."""
    return "voter" if snapshot.voter_set.is_named else "primary"


def require_live_majority(snapshot: ClusterSnapshot) -> None:
    """Raises NoAnswerError if too few voters are left to agree to a change of the voters."""
    if lost := lost_majority(snapshot):
        raise NoAnswerError(
            f"{lost}, so the voters cannot be changed",
            f"Start them again. Only if they are lost for good: `{FORCE}`.",
        )


def voter_risks(snapshot: ClusterSnapshot, steps: Iterable[Step]) -> tuple[str, ...]:
    """Sentences about what the cluster gives up by a change of voters in `steps`."""
    step = next((step for step in steps if isinstance(step, SetVoters)), None)
    if step is None or step.address is not None:
        return ()
    if step.voters:
        before = [location_of(member) for member in snapshot.voters]
        after = [location_of(member) for member in snapshot.members if member.node_id in step.voters]
        return tuple(
            f"If {level} {critical[0]} fails afterwards, no majority of the voters is left."
            for level in LEVELS
            if (critical := critical_domains(after, level)) and not critical_domains(before, level)
        )
    shards = len(snapshot.slot_owners)
    effect = f", so {count(shards, 'shard')} cannot fail over automatically" if shards < VOTERS_MIN else ""
    return (
        f"The cluster returns to Redis's rule: only primaries with slots vote{effect}.",
        f"`{AUTO}` names voters again, given three nodes or more that all support it.",
    )
