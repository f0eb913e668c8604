"""ctl.membership.plan.create"""

from dataclasses import replace
from typing import Any

import pytest

from ctl.core.plan.steps import Await, AwaitEach, PlanError, Send, UnmetCondition
from ctl.membership.plan.create import disagreement, plan_create, plan_layout, require_empty, unsynchronised
from ctl.snapshot import NodeView


def empty_nodes(clusters: Any, *hosts: str) -> list[NodeView]:
    """Nodes that know nobody, one a host, ports 7000 and up."""
    views = []
    for number, host in enumerate(hosts):
        [view] = clusters.build(clusters.node(f"n{number}", host)).views
        address = view.address._replace(port=7000 + number)
        views.append(replace(view, address=address))
    return views


def test_six_nodes_make_three_shards_in_order_of_ports(clusters: Any) -> None:
    layout = plan_layout(empty_nodes(clusters, *["10.0.0.1"] * 6), 1)
    assert [shard.primary.address.port for shard in layout.shards] == [7000, 7001, 7002]
    assert [[r.address.port for r in shard.replicas] for shard in layout.shards] == [[7003], [7004], [7005]]
    assert layout.notes == ()


def test_replicas_stand_on_other_hosts_than_their_primaries(clusters: Any) -> None:
    layout = plan_layout(empty_nodes(clusters, "h1", "h1", "h2", "h2", "h3", "h3"), 1)
    assert {shard.primary.address.host for shard in layout.shards} == {"h1", "h2", "h3"}
    for shard in layout.shards:
        assert shard.primary.address.host not in {r.address.host for r in shard.replicas}


def test_extra_nodes_become_additional_replicas(clusters: Any) -> None:
    layout = plan_layout(empty_nodes(clusters, *["h"] * 7), 1)
    assert sorted(len(shard.replicas) for shard in layout.shards) == [1, 1, 2]


def test_a_placement_compromise_is_reported(clusters: Any) -> None:
    layout = plan_layout(empty_nodes(clusters, "h1", "h1", "h1", "h2"), 1)
    assert any("same host" in note for note in layout.notes)
    assert any("Fewer than three" in note for note in layout.notes)


def test_too_few_nodes(clusters: Any) -> None:
    with pytest.raises(PlanError, match="1 node is too few for a primary with 1 replica"):
        plan_layout(empty_nodes(clusters, "h"), 1)


def test_a_node_in_a_cluster_is_refused_by_name(clusters: Any) -> None:
    nodes = [*empty_nodes(clusters, "h"), clusters.build(*clusters.three_shards()).views[1]]
    with pytest.raises(
        PlanError, match=r"not empty: 10.0.0.2:7001 is already in a cluster \(it knows 5 other"
    ):
        require_empty(nodes)


def test_nodes_with_slots_or_keys_are_refused(clusters: Any) -> None:
    with_slots, with_keys = empty_nodes(clusters, "h1", "h2")
    [line] = with_slots.lines
    with_slots = replace(with_slots, lines=(replace(line, slots=clusters.slots("0-9")),))
    with_keys = replace(with_keys, info={"db0": "keys=3,expires=0,avg_ttl=0"})
    with pytest.raises(PlanError) as caught:
        require_empty([with_slots, with_keys])
    assert "h1:7000 owns 10 slots" in caught.value.text
    assert "h2:7001 holds 3 keys" in caught.value.text


def test_the_steps_of_a_creation(clusters: Any) -> None:
    layout = plan_layout(empty_nodes(clusters, *["10.0.0.1"] * 6), 1)
    identities, join, attach, spread, agree, synchronise = plan_create(layout).stages
    commands = [step.command for step in identities.steps if isinstance(step, Send)]
    assert [c[2] for c in commands if c[1] == "SET-CONFIG-EPOCH"] == [1, 2, 3, 4, 5, 6]
    assert [c[2:] for c in commands if c[1] == "ADDSLOTSRANGE"] == [(0, 5460), (5461, 10922), (10923, 16383)]
    assert [type(step) for step in join.steps] == [Send] * 15 + [AwaitEach]  # each pair once
    assert len(spread.steps) == 30  # and then in both directions
    replicate = [step for step in attach.steps if isinstance(step, Send)]
    assert [step.node.port for step in replicate] == [7003, 7004, 7005]
    assert {step.retry_on for step in replicate} == {"ERR Unknown node"}
    assert [type(step) for step in (*agree.steps, *synchronise.steps)] == [AwaitEach, Await, AwaitEach]


def test_meet_names_a_bus_port_that_is_not_the_usual_one(clusters: Any) -> None:
    first, second = empty_nodes(clusters, "h1", "h2")
    [line] = second.lines
    second = replace(second, lines=(replace(line, bus_port=5000),))
    layout = plan_layout([first, second], 0)
    assert plan_create(layout).stages[1].steps[0].command == ("CLUSTER", "MEET", "h2", 7001, 5000)  # type: ignore[union-attr]


def test_agreement_needs_every_view(clusters: Any) -> None:
    specs = clusters.three_shards()
    done = clusters.build(*specs)
    views = {view.myself.node_id: view for view in done.views}
    shards = plan_layout([views[clusters.node_id(name)] for name in "abcxyz"], 1)
    assert disagreement(shards, done) is None
    failed_over = plan_layout([views[clusters.node_id(name)] for name in "xbcayz"], 1)
    assert disagreement(failed_over, done) is None
    late_slots = clusters.build(*specs, edit={("z", "b"): {"slots": clusters.slots("")}})
    assert disagreement(shards, late_slots) == "10.0.0.6:7005 does not know the slots of 10.0.0.2:7001"
    late_role = clusters.build(*specs, edit={("a", "z"): {"primary_id": None}})
    assert (
        disagreement(shards, late_role) == "10.0.0.1:7000 does not know yet that 10.0.0.6:7005 is a replica"
    )
    connecting = clusters.build(*specs, edit={("a", "z"): {"link_up": False}})
    assert disagreement(shards, connecting) == "10.0.0.1:7000 is still connecting to others"
    stranger = clusters.build(*specs, edit={("a", "z"): {"flags": {"handshake"}}})
    assert disagreement(shards, stranger) == "10.0.0.1:7000 does not know 1 of the others yet"
    specs[2].info["cluster_state"] = "fail"
    assert disagreement(shards, clusters.build(*specs)) == "10.0.0.3:7002 says cluster_state:fail"
    specs[2].answers = False
    assert disagreement(shards, clusters.build(*specs)) == "10.0.0.3:7002 does not answer: connection refused"


def test_synchronised_means_that_every_link_is_up(clusters: Any) -> None:
    replica = clusters.node("x", primary="a", info={"master_link_status": "down"})
    assert unsynchronised(clusters.build(replica).views[0]) == UnmetCondition(
        "10.0.0.1:7000 is still synchronising"
    )
    assert unsynchronised(clusters.build(clusters.node("x", primary="a")).views[0]) is None


def test_a_large_cluster_forms_its_shards_first_and_then_joins_in_waves(clusters: Any) -> None:
    layout = plan_layout(empty_nodes(clusters, *["10.0.0.1"] * 300), 1)
    _, attach, _, *waves, agree = plan_create(layout).stages
    assert [str(step) for step in attach.steps if isinstance(step, Send) and step.node.port == 7151] == [
        "10.0.0.1:7151  CLUSTER MEET 10.0.0.1 7001 17000",
        f"10.0.0.1:7151  CLUSTER REPLICATE {layout.nodes[1].myself.node_id}",
    ]
    assert [wave.title for wave in waves] == [
        f"join nodes {n + 1} to {n + 100} of 300" for n in (0, 100, 200)
    ]
    steps = [step for stage in (*waves, agree) for step in stage.steps]
    meets = [(step.node.port, step.command[3]) for step in steps if isinstance(step, Send)]
    assert sorted(meets) == [(port, 7000) for port in range(7001, 7300) if port != 7150]
    assert [len(step.nodes) for step in steps if isinstance(step, AwaitEach)] == [100, 200, 300]


def test_what_gossip_has_missed_is_remedied_by_a_meet(clusters: Any) -> None:
    specs = clusters.three_shards()
    done = clusters.build(*specs)
    wait = plan_create(plan_layout(done.views, 1)).stages[-2].steps[0]
    assert isinstance(wait, AwaitEach)
    a, *_, z = done.views
    assert wait.lack(a) is None

    def remedies(view: NodeView) -> list[str]:
        lack = wait.lack(view)
        assert lack is not None
        return [str(remedy) for remedy in lack.remedies]

    assert remedies(replace(a, lines=a.lines[:-1])) == [f"{a.address}  CLUSTER MEET 10.0.0.6 7005"]
    late_role = clusters.build(*specs, edit={("a", "z"): {"primary_id": None}})
    assert remedies(late_role.views[0]) == [f"{z.address}  CLUSTER MEET 10.0.0.1 7000"]
    answer_awaited = clusters.build(*specs, edit={("a", "z"): {"primary_id": None, "ping_sent_ms": 1}})
    assert remedies(answer_awaited.views[0]) == []
    in_handshake = clusters.build(*specs, edit={("a", "z"): {"flags": {"handshake"}}})
    assert remedies(in_handshake.views[0]) == []
