"""ctl.membership.plan.add_remove"""

from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ctl.access.plan.copy_users import UsersToCopy
from ctl.changes.plan.change import Attach, CopyUsers, Join, Leave, Move, Start, Stop
from ctl.core.plan.steps import PlanError
from ctl.membership.plan.add_remove import filled, is_needed_there, place_node, plan_add, plan_remove
from ctl.snapshot import Address, ClusterSnapshot
from gossip.placement import Location


def neediest(snapshot: ClusterSnapshot, host: str, zone: str) -> Any:
    return place_node(snapshot, [Location(host, zone)], replica=True)[1]


def test_a_replica_goes_where_there_are_fewest(clusters: Any) -> None:
    specs = [spec for spec in clusters.three_shards() if spec.name != "y"]
    assert neediest(clusters.build(*specs), "10.0.0.9", "").node_id == clusters.node_id("b")


def test_among_equals_it_goes_away_from_hosts_and_zones(clusters: Any) -> None:
    specs = clusters.three_shards()
    snapshot = clusters.build(*specs)
    assert neediest(snapshot, "10.0.0.1", "").node_id == clusters.node_id("b")
    assert neediest(snapshot, "10.0.0.5", "").node_id == clusters.node_id("a")
    for spec in specs:
        spec.info["availability_zone"] = {"a": "east", "x": "west", "b": "west", "y": "mid"}.get(
            spec.name, "mid"
        )
    zoned = clusters.build(*specs)
    assert neediest(zoned, "10.0.0.9", "west").node_id == clusters.node_id("c")
    assert neediest(zoned, "10.0.0.9", "mid").node_id == clusters.node_id("a")


def test_steps_of_an_addition(clusters: Any) -> None:
    snapshot = clusters.build(*clusters.three_shards())
    at = Address("10.0.0.9", 7009)
    unsure = UsersToCopy((), (), ("bob",), ())
    assert plan_add(snapshot, at, None, None, unsure) == (Start(at, ("bob",)), Join("", at))
    primary = snapshot.member(clusters.node_id("b"))
    [new] = clusters.build(clusters.node("new")).views
    users = UsersToCopy(("alice", "default"), ("alice",), (), ())
    assert Join("", at) in plan_add(snapshot, at, new, primary, users)  # it has an earlier cluster's epoch
    assert plan_add(snapshot, at, replace(new, cluster_info={}), primary, users) == (
        CopyUsers(at, ("alice", "default"), ("alice",)),
        Join(clusters.node_id("new"), at),
        Attach(clusters.node_id("new"), at, clusters.node_id("b"), None),
    )
    with pytest.raises(PlanError, match="is already a member of the cluster"):
        plan_add(snapshot, Address("10.0.0.1", 7000), snapshot.views[0], None, users)


def test_a_primary_is_drained_before_it_is_forgotten(clusters: Any) -> None:
    snapshot = clusters.build(*clusters.three_shards())
    a = snapshot.member(clusters.node_id("a"))
    assert a is not None
    steps = plan_remove(snapshot, a, [Address("10.0.0.1", 7000)])
    assert [type(step) for step in steps] == [Move, Move, Attach, Leave, Stop]
    moves = [step for step in steps if isinstance(step, Move)]
    assert sum(len(move.slots) for move in moves) == 5461
    assert {move.source for move in moves} == {a.node_id}
    attach = steps[2]
    assert isinstance(attach, Attach)
    assert (attach.node, attach.former) == (clusters.node_id("x"), a.node_id)
    assert attach.primary in (clusters.node_id("b"), clusters.node_id("c"))


def test_replicas_of_a_removed_primary_are_spread(clusters: Any) -> None:
    specs = [*clusters.three_shards(), clusters.node("w", "10.0.0.8", primary="a", epoch=1)]
    snapshot = clusters.build(*specs)
    a = snapshot.member(clusters.node_id("a"))
    assert a is not None
    primaries = [step.primary for step in plan_remove(snapshot, a, []) if isinstance(step, Attach)]
    assert sorted(primaries) == sorted([clusters.node_id("b"), clusters.node_id("c")])


@pytest.mark.parametrize("removed", ["a", "b", "c"])
def test_the_last_slots_go_where_the_replica_goes(clusters: Any, removed: str) -> None:
    snapshot = clusters.build(*clusters.three_shards())
    *_, last_move, attach, _leave = plan_remove(snapshot, snapshot.member(clusters.node_id(removed)), [])
    assert last_move.target == attach.primary


def test_a_replica_just_leaves(clusters: Any) -> None:
    snapshot = clusters.build(*clusters.three_shards())
    x = snapshot.member(clusters.node_id("x"))
    assert x is not None
    assert plan_remove(snapshot, x, []) == (Leave(x.node_id, x.address),)


def test_the_only_owner_cannot_be_removed(clusters: Any) -> None:
    snapshot = clusters.build(clusters.node("a", slots="0-16383"), clusters.node("e", "10.0.0.2"))
    with pytest.raises(PlanError, match="no other primary"):
        plan_remove(snapshot, snapshot.members[0], [])


@given(st.lists(st.integers(0, 500), min_size=1, max_size=6), st.integers(0, 3000))
def test_slots_go_to_the_emptiest_primary_first(levels: list[int], count: int) -> None:
    """Nobody who got something stands more than one above anybody else."""
    names = {f"n{number}": level for number, level in enumerate(levels)}
    taken = filled(names, count)
    assert sum(taken.values()) == count
    after = {name: names[name] + taken[name] for name in names}
    assert all(after[name] <= min(after.values()) + 1 for name in names if taken[name])


@pytest.mark.parametrize(("helper_follows", "needed"), [("c", True), ("b", False)])
def test_a_replica_stays_where_the_cluster_needs_it(clusters: Any, helper_follows: str, needed: bool) -> None:
    """`a` has given its last slot to `b`, which both it and `x` follow now. A replica of `b` may have gone to
    `c`, which had none.
    """
    snapshot = clusters.build(
        clusters.node("b", "10.0.0.2", slots="0-8000", epoch=2),
        clusters.node("c", "10.0.0.3", slots="8001-16383", epoch=3),
        clusters.node("a", "10.0.0.1", primary="b", epoch=2),
        clusters.node("x", "10.0.0.4", primary="b", epoch=2),
        clusters.node("y", "10.0.0.5", primary=helper_follows, epoch=2),
    )
    x = snapshot.member(clusters.node_id("x"))
    assert x is not None
    step = Attach(x.node_id, x.address, clusters.node_id("c"), clusters.node_id("a"))
    assert is_needed_there(snapshot, x, step) is needed


def test_a_local_node_is_not_stopped_for_one_with_its_port_on_another_host(clusters: Any) -> None:
    snapshot = clusters.build(*clusters.three_shards())
    remote = snapshot.member(clusters.node_id("a"))
    assert remote.address == Address("10.0.0.1", 7000)
    assert isinstance(plan_remove(snapshot, remote, [Address("127.0.0.1", 7000)])[-1], Leave)
