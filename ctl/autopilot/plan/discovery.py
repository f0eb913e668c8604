"""Finds the autopilot's cluster among the nodes that answer, and orders the pool."""

import re
from collections.abc import Collection, Iterable, Sequence

from ctl.core.plan.clusters import clusters_in
from ctl.core.plan.steps import PlanError
from ctl.membership.plan.create import in_cluster
from ctl.pin import is_related
from ctl.snapshot import Address, ClusterSnapshot, owners
from ctl.text import listed


def known_cluster(clusters: Iterable[ClusterSnapshot], known: Collection[str]) -> ClusterSnapshot | None:
    """The cluster in which most of the `known` ids answer; None if none is related to them."""
    related = [each for each in clusters if is_related(known, each.identities, owners(each))]
    return max(related, key=lambda each: sum(v.myself.node_id in known for v in each.views), default=None)


def choose_cluster(
    clusters: Sequence[ClusterSnapshot], known: Collection[str], declared: Collection[Address]
) -> ClusterSnapshot | None:
    """The cluster to look after; None if there is none. `known` are the ids of its members so far, and
    `declared` the addresses that the operator gave. Raises PlanError if those lead to another cluster.
    """
    ours = known_cluster(clusters, known)
    named = [each for each in clusters if any(view.address in declared for view in each.views)]
    if ours is not None:
        # A node that returns after all the members it knew were replaced serves nothing.
        named = [ours, *(c for c in named if c is not ours and any(view.state_ok for view in c.views))]
    candidates = named if named or known else clusters
    # A spare that starts with old keys claims their slots, but that does not make it a second cluster.
    candidates = [c for c in candidates if c is ours or len(c.members) > 1 or not c.uncovered] or candidates
    if len(candidates) > 1:
        nodes = sorted(str(min(view.address for view in each.views)) for each in candidates)
        raise PlanError(
            f"{listed(nodes)} are in different clusters",
            "List only the nodes of one cluster, and empty ones.",
        )
    if candidates and known and ours is None:
        raise PlanError(
            f"no member answers, and {candidates[0].views[0].address} is in another cluster",
            "Restart the autopilot if it should look after that one.",
        )
    return candidates[0] if candidates else None


def is_half_formed(found: ClusterSnapshot) -> bool:
    """Whether the nodes may be those of an interrupted creation: none has keys or misses a node that it
    knows, and they are not yet one cluster with all slots.
    """
    joined = [view for view in found.views if in_cluster(view)]
    if not joined or any(view.key_count for view in joined) or not all(m.reachable for m in found.members):
        return False
    clusters = clusters_in(found)
    match [each for each in clusters if not each.uncovered]:
        case []:
            return True
        case [whole]:  # its future replicas may have met only each other
            return any(not (view.owners() or whole.member(view.myself.node_id)) for view in joined)
        case _:
            return False


def ordered_pool(entries: Iterable[Iterable[Address]], found: ClusterSnapshot) -> tuple[Address, ...]:
    """Joins the addresses of the file's entries. Those of one DNS name are sorted by announced host name,
    with shoal-9 before shoal-10; nodes that announce none come last.
    """
    members = sorted(found.members, key=lambda member: member.reachable)
    names = {member.address: member.line.hostname for member in members}

    def key(address: Address) -> tuple[bool, list[str | int]]:
        parts = re.split(r"(\d+)", f"{names.get(address, '')} {address.host}")
        return not names.get(address), [int(part) if part.isdecimal() else part for part in parts]

    return tuple(dict.fromkeys(address for entry in entries for address in sorted(entry, key=key)))
