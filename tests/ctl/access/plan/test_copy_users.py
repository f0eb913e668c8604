"""What a node that joins is given, and what is named instead."""

from typing import Any

from ctl.access.plan.copy_users import plan_user_copy
from ctl.inspection import Inspection, NodeFacts


def facts(**users: str) -> NodeFacts:
    return NodeFacts(config={"maxmemory": "9"}, functions={}, users=users)


def test_a_joining_node_gets_what_all_members_share(clusters: Any) -> None:
    snapshot = clusters.build(*(clusters.node(name) for name in ("a", "b", "new")))
    found = plan_user_copy(
        Inspection(
            snapshot,
            {
                clusters.node_id("a"): facts(default="1", al="1", bob="1", eve="1"),
                clusters.node_id("b"): facts(default="1", al="1", bob="2"),
                clusters.node_id("new"): NodeFacts({"maxmemory": "0"}, {}, {"default": "0", "own": "1"}),
            },
        ),
        snapshot.views[2],
    )
    assert (found.users, found.added, found.unsure) == (("al", "default"), ("al",), ("bob", "eve"))
    assert found.risks == (
        "ACL users that differ between nodes are not copied: bob, eve; `ctl cluster check` says where.",
        "It has ACL users that the others lack: own.",
        "maxmemory is 0 there, and 9 on the others.",
    )


def test_a_dead_member_hides_no_difference_of_settings(clusters: Any) -> None:
    snapshot = clusters.build(
        clusters.node("a"), clusters.node("b"), clusters.node("new"), clusters.node("dead", answers=False)
    )

    def risks(*configs: dict[str, str] | None) -> tuple[str, ...]:
        known = {v.myself.node_id: NodeFacts(c) for v, c in zip(snapshot.views, configs, strict=True)}
        return plan_user_copy(Inspection(snapshot, known), snapshot.views[2]).risks

    theirs = {"maxmemory": "9", "save": "", "port": "1"}
    assert risks(theirs, theirs, theirs | {"port": "2"}) == ()
    assert risks(theirs, theirs | {"maxmemory": "8"}, {"maxmemory": "0", "save": "1 1"}) == (
        "maxmemory is 0 there, and 8 or 9 on the others.",
        "These settings differ from the other nodes', and are not copied: save.",
    )
    assert "cannot be compared" in risks(theirs, theirs, None)[0]
