"""Voters: whether enough of them are left to elect a replica, now and after the next failure."""

from collections.abc import Iterator, Sequence

from ctl.health.plan.findings.finding import ADD_NODE, FIX, Finding, count, names
from ctl.inspection import Inspection
from ctl.roles.plan.failover import majority_remedy
from ctl.roles.plan.voters import AUTO, are_capable, best_voters, is_gone, lost_majority, voter_noun
from ctl.snapshot import ClusterSnapshot, Member, majority_of
from gossip.placement import VOTERS_MIN


def removal(snapshot: ClusterSnapshot, lost: Sequence[Member]) -> str:
    """The commands that remove lost nodes. New nodes come first if no others can inherit their votes."""
    forget = " ".join([FIX, *(f"--forget {member.name}" for member in lost)])
    named = snapshot.named_voters
    if named.isdisjoint(member.node_id for member in lost) or len(best_voters(snapshot)) >= len(named):
        return forget
    return f"{ADD_NODE} --replica{' for each' if len(lost) > 1 else ''}, then {forget}"


def dead_voters(inspection: Inspection) -> Iterator[Finding]:
    snapshot = inspection.snapshot
    voters = snapshot.voters
    dead = [member for member in voters if member.failed_by or is_gone(snapshot, member)]
    ids = tuple(member.node_id for member in dead)
    if lost := lost_majority(snapshot):
        rule = "Only primaries with slots vote here. " if voter_noun(snapshot) == "primary" else ""
        yield Finding(
            "error",
            "no-majority",
            f"no majority is left: {lost}",
            f"{rule}Without a majority no replica is elected, and the other primaries stop serving.",
            ids,
            majority_remedy(snapshot),
        )
    elif dead and snapshot.named_voters:
        left = len(voters) - len(dead)
        replace = AUTO if len(best_voters(snapshot)) >= len(voters) else removal(snapshot, dead)
        yield Finding(
            "warning",
            "voter-down",
            f"{len(dead)} of {len(voters)} voters {'is' if len(dead) == 1 else 'are'} down: {names(dead)}",
            f"{count(left, 'voter', 'is')} left, and the cluster needs {majority_of(voters)} to serve.",
            ids,
            f"Restart what is down, or replace it: {replace}",
        )


def unfinished_change(inspection: Inspection) -> Iterator[Finding]:
    if inspection.snapshot.voter_set.next is not None:
        yield Finding(
            "warning",
            "voters-changing",
            "a change of the voters has not finished",
            "Until it has, the cluster needs a majority of both the old and the new voters.",
            action="Start the nodes that are down; the change then finishes by itself.",
        )


def few_primaries(inspection: Inspection) -> Iterator[Finding]:
    snapshot = inspection.snapshot
    number = len(snapshot.slot_owners)
    if snapshot.named_voters or not 0 < number < VOTERS_MIN:
        return
    action = f"{ADD_NODE}, then ctl cluster rebalance --use-empty"
    if are_capable(snapshot.views) and snapshot.replicas:
        action = AUTO if number + len(snapshot.replicas) >= VOTERS_MIN else f"{ADD_NODE} --witness"
    yield Finding(
        "warning",
        "few-primaries",
        f"{count(number, 'primary', 'owns')} all slots",
        "Without named voters, failover needs the votes of a majority of primaries, so at least three.",
        action=action,
    )


def few_voters(inspection: Inspection) -> Iterator[Finding]:
    """Reports too few named voters, which only CLUSTER VOTERS allows."""
    if 0 < (number := len(inspection.snapshot.named_voters)) < VOTERS_MIN:
        yield Finding(
            "warning",
            "few-voters",
            f"the cluster has only {count(number, 'named voter')}",
            "It stops serving whenever a voter fails or restarts.",
            action=AUTO if best_voters(inspection.snapshot) else "ctl cluster voters --primaries",
        )
