"""When `ctl drill replace-nodes` may destroy a node."""

from typing import Any

import pytest

from ctl.drill.plan.drill import plan_drill, refusal_risks
from ctl.drill.plan.redundancy import Shape, is_given_up, lagging, missing_redundancy
from ctl.errors import CtlError

SHAPE = Shape((1, 1, 1), 0, 0)


@pytest.fixture
def specs(clusters: Any) -> list[Any]:
    """Three durable shards with a replica each."""
    specs = clusters.three_shards()
    for primary in specs[:3]:
        primary.info = {"confirmation_state": "ok", "confirming_replicas": "1", "master_repl_offset": "10"}
    return specs


def test_each_primary_goes_before_its_replica(clusters: Any, specs: list[Any]) -> None:
    drill = plan_drill(clusters.build(*specs), "replace-nodes")
    assert [member.address.port - 7000 for member in drill.victims] == [0, 3, 1, 4, 2, 5]
    assert drill.lost_max == 0
    assert "files are deleted" in drill.risks[0]


def test_the_plan_says_what_clients_will_notice(clusters: Any, specs: list[Any]) -> None:
    drill = plan_drill(clusters.build(*specs), "replace-nodes", nodes=["7004"])
    [risk] = refusal_risks(drill, {clusters.node_id(name): 1 for name in "abc"})
    assert risk.startswith("10.0.0.2:7001 has no spare replica")
    assert refusal_risks(drill, {}) == ()
    assert "not durable" in plan_drill(clusters.build(*clusters.three_shards()), "replace-nodes").risks[1]


def test_a_drill_that_could_not_end_well_is_refused(clusters: Any, specs: list[Any]) -> None:
    never = {("x", "x"): {"flags": {"nofailover"}}}
    for snapshot, nodes, error in (
        (clusters.build(*specs[:5]), [], "10.0.0.3:7002 has no replica"),
        (clusters.build(*specs, edit=never), [], "cluster-replica-no-failover"),
        (clusters.build(*specs, clusters.node("e")), [], "a primary without slots"),
        (clusters.build(*specs), ["7000", "7000"], "named twice"),
        (clusters.many_shards(2), [], "no majority"),
        (clusters.many_shards(3, dead=1), [], "not healthy"),
    ):
        with pytest.raises(CtlError, match=error):
            plan_drill(snapshot, "replace-nodes", nodes=nodes)


def test_named_voters_make_a_single_shard_fit(clusters: Any) -> None:
    info = {"cluster_voters_version": "2", "cluster_voters": ",".join(map(clusters.node_id, "axw"))}
    snapshot = clusters.build(
        clusters.node("a", slots="0-16383", info=info),
        clusters.node("x", primary="a", info=info),
        clusters.node("w", info=info),
    )
    assert "10.0.0.1:7002 (witness)" in plan_drill(snapshot, "replace-nodes").details[0]
    assert Shape.of(snapshot) == Shape((1,), 3, 1)


@pytest.mark.parametrize(
    ("at", "info", "reason"),
    [
        (3, {"master_link_status": "down"}, "is not in sync"),
        (3, {"unexpected_error_replies": "1"}, "could not apply"),
        (3, {"cluster_state": "fail"}, "cluster_state:fail"),
        (0, {"confirming_replicas": "0"}, "does not acknowledge"),
        (0, {"slave0": "state=send_bulk"}, "does not acknowledge"),
        (3, {"cluster_voters_version": "1", "cluster_voters_next": "a,b,c"}, "the voters are changing"),
    ],
)
def test_every_node_must_be_ready(clusters: Any, specs: list[Any], at: int, info: Any, reason: str) -> None:
    specs[at].info = info
    assert reason in missing_redundancy(clusters.build(*specs), SHAPE, ())


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ({"primary_id": None}, "does not know the role"),
        ({"link_up": False}, "is not connected"),
        ({"flags": {"fail?"}}, "is considered failed"),
    ],
)
def test_every_voter_must_know_the_replica(clusters: Any, specs: list[Any], line: Any, reason: str) -> None:
    assert reason in missing_redundancy(clusters.build(*specs, edit={("b", "x"): line}), SHAPE, ())


def test_the_destroyed_node_must_be_replaced_and_forgotten(clusters: Any, specs: list[Any]) -> None:
    def missing(*nodes: Any) -> str:
        return missing_redundancy(clusters.build(*nodes), SHAPE, [clusters.node_id("z")])

    new = clusters.node("n", primary="c")
    assert "still answers" in missing(*specs)
    specs[5].answers = False
    assert "is not replaced yet" in missing(*specs, new)
    assert "2 replicas instead of 3 shards, 3 replicas" in missing(*specs[:5])
    assert missing(*specs[:5], new) == ""


def test_an_address_is_reused_only_after_the_failover(clusters: Any, specs: list[Any]) -> None:
    def is_free(*flags: str) -> bool:
        snapshot = clusters.build(*specs, edit={("b", "a"): {"flags": flags}})
        return is_given_up(snapshot, snapshot.member(clusters.node_id("a")))

    old, successor = specs[0], specs[3]
    old.answers = False
    assert not is_free("fail")
    old.slots, successor.slots, successor.primary = "", old.slots, None
    assert is_free("fail")
    assert not is_free("fail?")
    specs.append(clusters.node("late", primary="a"))
    assert not is_free("fail")


def test_a_replica_must_catch_up_with_an_earlier_offset(clusters: Any, specs: list[Any]) -> None:
    earlier = clusters.build(*specs)
    specs[0].info["master_repl_offset"] = "11"
    now = clusters.build(*specs)
    assert lagging(now, earlier.primaries) == ""
    assert lagging(now, now.primaries) == "10.0.0.4:7003 is still catching up"
