"""Tells the members of a cluster from the other nodes that answer.

Not every node at a member's address is a member: it may have lost its files, or belong to another cluster.
Nor is every node that knows the members: they may have forgotten it. So a cluster is a smallest set of nodes
that contains every answering node which one of them knows.
"""

from collections.abc import Mapping

from ctl.snapshot import ClusterSnapshot

REPLACED = "another node answers at its address"


def clusters_in(found: ClusterSnapshot) -> list[ClusterSnapshot]:
    """Splits the views into clusters. A node that knows of no slot owner starts no cluster of its own."""
    views = {view.myself.node_id: view for view in found.views}
    knows = {node: frozenset(view.by_id.keys() & views.keys()) for node, view in views.items()}
    starts = {knows[node] for node, view in views.items() if view.owners()}
    groups = {_closure(start, knows) for start in starts}
    return [
        ClusterSnapshot(
            tuple(view for node, view in views.items() if node in group),
            {**found.unreachable, **{v.address: REPLACED for node, v in views.items() if node not in group}},
        )
        for group in sorted(groups, key=min)
        if not any(other < group for other in groups)
    ]


def _closure(start: frozenset[str], knows: Mapping[str, frozenset[str]]) -> frozenset[str]:
    reached = new = start
    while new := frozenset(other for node in new for other in knows[node]) - reached:
        reached |= new
    return reached
