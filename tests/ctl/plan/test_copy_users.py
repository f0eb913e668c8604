"""What a node that joins is given, and what is named instead."""

from __future__ import annotations

from typing import Any

from ctl.inspection import Inspection, NodeFacts
from ctl.plan.copy_users import plan_user_copy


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
        clusters.node_id("new"),
    )
    assert (found.users, found.added, found.unsure) == (("al", "default"), ("al",), ("bob", "eve"))
    assert found.risks == (
        "ACL users that differ between nodes are not copied: bob, eve; `ctl cluster check` says where.",
        "It has ACL users that the others lack: own.",
        "maxmemory is 0 there, and 9 on the others.",
    )
